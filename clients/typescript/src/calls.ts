// Repeats a request until the bank answers it, or the call ends.
//
// A reply counts only if it has the fields of the bank's answer to this request. Any other one is a lost attempt, like
// a broken connection: a proxy may have passed the request on before it made up its reply.

import { channel } from "node:diagnostics_channel";

import { type BankError, type Code, type Problem, TEMPORARY_CODES, refusalOf } from "./errors.js";
import { type CallOptions, checkedSeconds } from "./options.js";
import { type Json, parseDescription } from "./records.js";
import type { Message, Reply, Server, Servers } from "./servers.js";
import { now, wait } from "./waiting.js";

/** The seconds for the first attempt. Each one that runs out doubles them, in case the bank is just slow. */
const FIRST_PATIENCE = 3;
/** A server answers every request within 30 seconds. */
const MAX_PATIENCE = 35;
const FIRST_PAUSE = 0.02;
const MAX_PAUSE = 1;

const attempts = channel("shardpaxosbank:attempt");
const retries = channel("shardpaxosbank:retry");

export interface Request<T> extends Message {
  /** Takes the JSON of a success, and whether that is a replay. It throws for any but the bank's. */
  parse: (json: Json, isReplay: boolean) => T;
  /** The seconds for which the server may wait before it answers. */
  wait?: number;
  /** Whether a repetition could change the result, so that a slow server should get its time. */
  isOrdered?: boolean;
}

const PROBE: Request<Json> = { method: "GET", target: "/v1/openapi.json", parse: parseDescription };

export function parseProblem(status: number, json: Json): Problem {
  const isText = typeof json.code === "string" && typeof json.detail === "string";
  if (!(
    isText &&
    json.status === status &&
    status >= 400 &&
    (json.outcome === "not-done" || json.outcome === "unknown")
  )) {
    throw new TypeError("no problem");
  }
  return json as unknown as Problem;
}

export function isTemporary({ status, code }: Problem): boolean {
  return status >= 500 || status === 408 || TEMPORARY_CODES.some((temporary) => temporary === code);
}

interface Failure {
  cause: string;
  mayTakeEffect: boolean;
  code?: Code;
  isTimeout?: boolean;
}

type Result<T> = { value: T } | { problem: Problem } | Failure;

/** The deadline of one call, and what its attempts have found out. */
export class Call {
  deadline: number;
  /** The server of the last attempt, which also gets the next one unless it has failed. */
  server: Server | undefined;
  /** Whether an attempt without a result may have taken effect, or may do so later. */
  isInDoubt = false;
  /** Whether the last refusal came from a release that has no final refusals. */
  hasMetOldRelease = false;

  readonly #servers: Servers;
  readonly #error: typeof BankError;
  readonly #signals: AbortSignal[];
  #attempts = 0;
  #patience = FIRST_PATIENCE;
  #pause = FIRST_PAUSE;

  constructor(servers: Servers, error: typeof BankError, { timeout, signal }: CallOptions) {
    if (signal && typeof signal.aborted !== "boolean") throw new TypeError("a signal is an AbortSignal");
    this.deadline = now() + checkedSeconds(timeout ?? servers.timeout);
    this.#servers = servers;
    this.#error = error;
    this.#signals = signal ? [signal, servers.closed] : [servers.closed];
  }

  /** Returns the bank's answer. Throws its refusal, or the call's own error. */
  async send<T>(request: Request<T>): Promise<T> {
    const turns = request.wait ? this.#servers.longTurns : this.#servers.turns;
    let failure: Failure = { cause: "no request could be sent", mayTakeEffect: false };
    while (turns.take() || (await turns.waitForOne(this.deadline, this.#signals))) {
      let result: Result<T>;
      try {
        if (this.isAborted() || now() >= this.deadline) break;
        result = await this.#attempt(request);
      } finally {
        turns.release();
      }

      if ("value" in result) return result.value;
      if ("problem" in result) {
        this.hasMetOldRelease = result.problem.final === undefined;
        throw refusalOf(result.problem);
      }

      failure = result;
      this.isInDoubt ||= failure.mayTakeEffect;
      if (failure.isTimeout) this.#patience = Math.min(2 * this.#patience, MAX_PATIENCE);
      await this.pause(request, failure.cause, failure.code);
    }
    throw this.ended(failure.cause, failure.code);
  }

  /** Waits for the next attempt, or ends the call if its time is up. */
  async pause(request: Message, cause: string, code?: Code): Promise<void> {
    const until = now() + (this.#pause * (1 + Math.random())) / 2;
    if (this.isAborted() || until >= this.deadline) throw this.ended(cause, code);

    if (retries.hasSubscribers) retries.publish({ ...this.#event(request), cause, code });
    this.#pause = Math.min(2 * this.#pause, MAX_PAUSE);
    await wait(until, this.#signals);
  }

  isAborted(): boolean {
    return this.#signals.some((signal) => signal.aborted);
  }

  ended(cause = "", code?: Code): BankError {
    const signal = this.#signals.find(({ aborted }) => aborted);
    if (signal === this.#servers.closed) return new this.#error("the client is closed");
    if (signal) return new this.#error("the call was aborted", undefined, { cause: signal.reason });
    return new this.#error(`the bank has given no result in time: ${cause}`, code);
  }

  async #attempt<T>(request: Request<T>): Promise<Result<T>> {
    const server = (this.server = this.#servers.choose(this.server));
    this.#attempts++;
    if (attempts.hasSubscribers) attempts.publish(this.#event(request));

    const result = await this.#exchange(server, request, this.#patience + (request.wait ?? 0));
    if (!("cause" in result)) {
      server.avoidedUntil = 0;
      return result;
    }
    if (!this.isAborted()) server.avoid();
    return { ...result, cause: `${server.url}: ${result.cause}` };
  }

  async #exchange<T>(server: Server, request: Request<T>, seconds: number): Promise<Result<T>> {
    const begun = now();
    const last = Math.min(begun + MAX_PATIENCE, this.deadline);
    let until = Math.min(begun + seconds, this.deadline);
    const exchange = server.send(request);

    while (!exchange.end) {
      await wait<void>(until, this.#signals, (done) => (exchange.onEnd = done));
      if (exchange.end) break;
      if (!(request.isOrdered && exchange.isSent && until < last && (await this.#isAlive(server))) && !exchange.end) {
        exchange.abandon();
        return {
          cause: exchange.isSent ? "no reply" : "no connection",
          mayTakeEffect: exchange.isSent,
          isTimeout: true,
        };
      }
      until = Math.min(now() + FIRST_PATIENCE, last);
    }

    const { end, isSent } = exchange;
    if (!("isReplay" in end)) return { cause: describe(end), mayTakeEffect: isSent };
    const result = judge(request, end);
    // After a foreign reply, the bank's own one may still come, and would pass for that of the next request.
    if ("cause" in result && result.code === undefined) exchange.abandon();
    return result;
  }

  /** Tells a server that is slow from one that hangs, with a request that needs no shard. */
  async #isAlive(server: Server): Promise<boolean> {
    return !this.isAborted() && !("cause" in (await this.#exchange(server, PROBE, FIRST_PATIENCE)));
  }

  #event({ method, target, key }: Message): object {
    return { method, path: target.split("?", 1)[0], key, server: this.server?.url, attempt: this.#attempts };
  }
}

/** A host with several addresses fails with an error for each. */
const describe = (error: Error) => (error instanceof AggregateError ? error.errors.join(", ") : error.message);

function judge<T>(request: Request<T>, { status, isReplay, body }: Reply): Result<T> {
  let problem: Problem;
  try {
    const json = JSON.parse(body) as Json;
    if (status === 200 || status === 201) return { value: request.parse(json, isReplay) };
    problem = parseProblem(status, json);
  } catch {
    return { cause: `a reply with the status ${status} is not the bank's`, mayTakeEffect: true };
  }

  if (!isTemporary(problem)) return { problem };
  return { cause: problem.detail, mayTakeEffect: problem.outcome === "unknown", code: problem.code };
}
