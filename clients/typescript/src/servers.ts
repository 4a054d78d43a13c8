// Sends one request until some server answers it.

import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { Agent, fetch } from "undici";

import { type BankError, type Code, type Problem, type Refused, TEMPORARY_CODES, refusalOf } from "./errors.js";
import type { Json } from "./records.js";

/** The seconds for the first attempt. Each one that runs out doubles them, in case the bank is just slow. */
const FIRST_PATIENCE = 3;
/** A server answers every request within 30 seconds. */
const MAX_PATIENCE = 35;
/** The seconds for which a server is avoided after it has failed. */
const PENALTY = 10;
const FIRST_PAUSE = 0.02;
const MAX_PAUSE = 1;

export interface BankOptions {
  /** The seconds after which a call gives up. The default is 60. */
  timeout?: number;
  user?: string;
  password?: string;
  /** The file with the certificate of the bank's authority. */
  ca?: string;
  /** The file with a user's certificate. */
  cert?: string;
  /** The file with the private key of that certificate. */
  key?: string;
}

export type Query = Record<string, string | number | readonly string[] | undefined>;

export interface Request {
  path: string;
  method?: string;
  query?: Query;
  key?: string;
  body?: unknown;
  /** The seconds for which the server may wait before it answers. */
  wait?: number;
}

const now = () => performance.now() / 1000;

/** Whether a response settles nothing. A proxy's own error page never does. */
export function needsRetry(status: number, body: unknown): boolean {
  if (typeof body !== "object" || body === null) return true;
  const { code } = body as Partial<Problem>;
  const isTemporary = code === undefined || TEMPORARY_CODES.some((temporary) => temporary === code);
  return status >= 300 && (status >= 500 || status === 408 || isTemporary);
}

/** The deadline of one call, and the pauses between its attempts. */
export class Retries {
  readonly deadline: number;
  patience = FIRST_PATIENCE;
  #pause = FIRST_PAUSE;
  readonly #error: typeof BankError;

  constructor(timeout: number, error: typeof BankError) {
    this.deadline = now() + timeout;
    this.#error = error;
  }

  /** Waits for the next attempt, or ends the call if its time is up. */
  async after(cause: string, code?: Code): Promise<void> {
    const pause = (this.#pause * (1 + Math.random())) / 2;
    if (now() + pause >= this.deadline) throw new this.#error(`the bank has given no result in time: ${cause}`, code);
    this.#pause = Math.min(2 * this.#pause, MAX_PAUSE);
    await sleep(1000 * pause);
  }
}

/** The servers of a bank. They take turns, except those that have failed recently. */
export class Servers {
  readonly timeout: number;
  readonly #urls: string[];
  readonly #avoidedUntil = new Map<string, number>();
  readonly #agent: Agent;
  readonly #headers: Record<string, string> = { "Content-Type": "application/json" };
  #turn: number;

  constructor(urls: string | readonly string[], options: BankOptions) {
    this.#urls = [urls].flat().map((url) => url.replace(/\/+$/, ""));
    const isRight = (url: string) => /^https?:\/\/(?!.*\/v1$)/.test(url) && !new URL(url).username;
    if (this.#urls.length === 0 || !this.#urls.every(isRight)) {
      throw new RangeError("name each server like http://127.0.0.1:7101, and give a login as options");
    }

    this.timeout = options.timeout ?? 60;
    this.#turn = Math.floor(Math.random() * this.#urls.length);
    const [ca, cert, key] = [options.ca, options.cert, options.key].map((file) => file && readFileSync(file));
    this.#agent = new Agent({ connect: { ca, cert, key } });
    if (options.password !== undefined) {
      const login = Buffer.from(`${options.user ?? ""}:${options.password}`);
      this.#headers.Authorization = `Basic ${login.toString("base64")}`;
    }
  }

  close(): Promise<void> {
    return this.#agent.close();
  }

  /** Repeats a request until a server returns its body or refuses it. */
  async send(request: Request, retries: Retries): Promise<Json | Refused> {
    const target = request.path + queryText(request.query ?? {});
    const headers = { ...this.#headers };
    if (request.key !== undefined) headers["Idempotency-Key"] = asciiJson(request.key);
    const init = { method: request.method, headers, body: JSON.stringify(request.body), dispatcher: this.#agent };

    for (;;) {
      const url = this.#choose();
      const seconds = Math.min(retries.patience + (request.wait ?? 0), retries.deadline - now());
      const signal = AbortSignal.timeout(Math.ceil(1000 * Math.max(FIRST_PAUSE, seconds)));

      let cause: string;
      let code: Code | undefined;
      try {
        const response = await fetch(url + target, { ...init, signal, redirect: "manual" });
        const body = decoded(await response.text());
        if (!needsRetry(response.status, body)) {
          this.#avoidedUntil.delete(url);
          return response.ok ? (body as Json) : refusalOf(body as Problem);
        }
        const problem = body as Partial<Problem> | undefined;
        cause = problem?.detail ?? `status ${response.status}`;
        code = problem?.code;
      } catch (error) {
        cause = String(error instanceof Error && error.cause instanceof Error ? error.cause : error);
      }

      this.#avoidedUntil.set(url, now() + PENALTY);
      if (signal.aborted) retries.patience = Math.min(2 * retries.patience, MAX_PATIENCE);
      await retries.after(`${url}: ${cause}`, code);
    }
  }

  #choose(): string {
    const healthy = this.#urls.filter((url) => (this.#avoidedUntil.get(url) ?? 0) <= now());
    const urls = healthy.length > 0 ? healthy : this.#urls;
    return urls[this.#turn++ % urls.length] as string;
  }
}

function queryText(query: Query): string {
  const parameters = new URLSearchParams();
  for (const [name, values] of Object.entries(query)) {
    for (const value of [values ?? []].flat()) parameters.append(name, String(value));
  }
  return parameters.size > 0 ? `?${parameters.toString()}` : "";
}

/** As a JSON string, a key keeps every character in a header. */
function asciiJson(text: string): string {
  const escape = (unit: string) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return JSON.stringify(text).replace(/[^ -~]/g, escape);
}

function decoded(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}
