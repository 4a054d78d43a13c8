// The servers of a bank, and the connections to them.

import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { createSecureContext } from "node:tls";
import { urlToHttpOptions } from "node:url";

import { BankError } from "./errors.js";
import { type BankOptions, checkedSeconds } from "./options.js";
import { Turns, now } from "./waiting.js";

/** The seconds for which a server is avoided after it has failed. */
const PENALTY = 10;
/** The bank's replies are far smaller. */
const MAX_REPLY_BYTES = 64 * 1024 * 1024;

export interface Message {
  method: string;
  target: string;
  key?: string;
  body?: string;
}

export interface Reply {
  status: number;
  isReplay: boolean;
  body: string;
}

/** One request on its way. It ends with a whole reply, or with the reason why there is none. */
export interface Exchange {
  /** Whether there has been a connection, on which the server may have got the request. */
  isSent: boolean;
  end?: Reply | Error;
  onEnd?: () => void;
  /** Closes the connection, even if it has just returned to its pool. */
  abandon(): void;
}

export class Server {
  readonly url: string;
  avoidedUntil = 0;
  readonly #agent: http.Agent;
  readonly #isSecure: boolean;
  readonly #place: Pick<http.RequestOptions, "hostname" | "port">;
  readonly #prefix: string;
  readonly #headers: string[];

  constructor(url: string, options: BankOptions, maxFreeSockets: number) {
    const parts = /^https?:\/\/(?!.*\/v1$)/.test(url) ? URL.parse(url) : null;
    if (!parts || parts.username) {
      throw new RangeError("name each server like http://127.0.0.1:7101, and give a login as options");
    }

    this.url = url;
    const { hostname, port } = urlToHttpOptions(parts);
    this.#place = { hostname, port };
    this.#prefix = parts.pathname.replace(/\/$/, "");
    this.#isSecure = parts.protocol === "https:";
    const pooling = { keepAlive: true, maxFreeSockets };
    this.#agent = this.#isSecure ? new https.Agent({ ...pooling, ...tls(options) }) : new http.Agent(pooling);

    this.#headers = ["Host", parts.host];
    if (options.password !== undefined) {
      const login = Buffer.from(`${options.user ?? ""}:${options.password}`);
      this.#headers.push("Authorization", `Basic ${login.toString("base64")}`);
    }
  }

  avoid(): void {
    this.avoidedUntil = now() + PENALTY;
  }

  close(): void {
    this.#agent.destroy();
  }

  send({ method, target, key, body }: Message): Exchange {
    const headers = [...this.#headers];
    if (key !== undefined) headers.push("Idempotency-Key", asciiJson(key));
    if (body !== undefined) {
      headers.push("Content-Type", "application/json", "Content-Length", String(Buffer.byteLength(body)));
    }

    const { hostname, port } = this.#place;
    const options = { hostname, port, method, path: this.#prefix + target, headers, agent: this.#agent };
    const request = (this.#isSecure ? https : http).request(options);
    const abandon = () => {
      request.destroy();
      request.socket?.destroy();
    };
    const exchange: Exchange = { isSent: request.reusedSocket, abandon };
    const finish = (end: Reply | Error) => {
      exchange.end ??= end;
      exchange.onEnd?.();
    };

    if (!exchange.isSent) {
      request.on("socket", (socket) => {
        socket.once(this.#isSecure ? "secureConnect" : "connect", () => (exchange.isSent = true));
      });
    }
    request.on("error", finish);
    request.on("response", (response) => collect(response, finish));
    request.end(body);
    return exchange;
  }
}

function collect(response: http.IncomingMessage, finish: (end: Reply | Error) => void): void {
  const parts: Buffer[] = [];
  let size = 0;
  response.on("data", (part: Buffer) => {
    parts.push(part);
    size += part.length;
    if (size > MAX_REPLY_BYTES) response.destroy(new Error("the reply is too large"));
  });
  response.on("error", finish);
  response.on("end", () => {
    const isReplay = response.headers["idempotent-replayed"] === "true";
    finish({ status: response.statusCode ?? 0, isReplay, body: Buffer.concat(parts).toString() });
  });
}

/** They take turns, except those that have failed recently. */
export class Servers {
  readonly timeout: number;
  readonly turns: Turns;
  /** Reads that wait for new entries have their own turns, so that they delay no payment. */
  readonly longTurns: Turns;
  readonly #closing = new AbortController();
  readonly closed: AbortSignal = this.#closing.signal;
  readonly #all: Server[];
  #next: number;

  constructor(urls: string | readonly string[], options: BankOptions) {
    const all = [urls].flat().map((url) => url.replace(/\/+$/, ""));
    if (all.length === 0) throw new RangeError("name at least one server, like http://127.0.0.1:7101");
    const { timeout = 60, connections = 64 } = options;
    if (!Number.isInteger(connections) || connections < 1) {
      throw new RangeError(`a bank needs at least one connection, not ${connections}`);
    }

    this.timeout = checkedSeconds(timeout);
    this.turns = new Turns(connections);
    this.longTurns = new Turns(connections);
    this.#all = all.map((url) => new Server(url, options, Math.ceil(connections / all.length)));
    this.#next = Math.floor(Math.random() * all.length);
  }

  close(): void {
    this.#closing.abort();
    for (const server of this.#all) server.close();
  }

  choose(preferred: Server | undefined): Server {
    const time = now();
    if (preferred && preferred.avoidedUntil <= time) return preferred;
    const healthy = this.#all.filter((server) => server.avoidedUntil <= time);
    const servers = healthy.length > 0 ? healthy : this.#all;
    return servers[this.#next++ % servers.length] as Server;
  }
}

function tls(options: BankOptions): https.AgentOptions {
  try {
    const [ca, cert, key] = [options.ca, options.cert, options.key].map((file) => file && readFileSync(file));
    // Node.js would take any other file for an empty list of authorities.
    if (ca) new X509Certificate(ca);
    return { secureContext: createSecureContext({ ca, cert, key }) };
  } catch (cause) {
    throw new BankError(`the files in the options ca, cert and key are unusable: ${String(cause)}`, undefined, {
      cause,
    });
  }
}

/** As a JSON string, a key keeps every character in a header. */
function asciiJson(text: string): string {
  const escape = (unit: string) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return JSON.stringify(text).replace(/[^ -~]/g, escape);
}
