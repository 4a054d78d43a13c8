// The options of calls. This checks what a compiler would, because a program in plain JavaScript has none.

export interface BankOptions {
  /** The seconds after which a call gives up. The default is 60. */
  timeout?: number;
  /** The number of requests that run at once. Further ones wait for their turn. The default is 64. */
  connections?: number;
  user?: string;
  password?: string;
  /** The file with the certificate of the bank's authority. */
  ca?: string;
  /** The file with a user's certificate. */
  cert?: string;
  /** The file with the private key of that certificate. */
  key?: string;
}

export interface CallOptions {
  /** The seconds after which this call gives up, instead of the client's. */
  timeout?: number;
  /** Ends the call like its deadline. The signal's reason becomes the `cause` of the error. */
  signal?: AbortSignal;
}

export interface WriteOptions extends CallOptions {
  /** Whether a refusal leaves the key unused. */
  keepKey?: boolean;
}

export interface ListOptions extends CallOptions {
  /** The `next` of a page. The list then continues after that page. */
  cursor?: string | null;
  /** The number of items that one request fetches. */
  pageSize?: number;
}

export interface FollowOptions extends CallOptions {
  after?: string | null;
  pageSize?: number;
}

export function checkedSeconds(seconds: number): number {
  if (typeof seconds !== "number" || Number.isNaN(seconds)) throw new TypeError("a timeout is a number of seconds");
  return seconds;
}

/** Returns `options`, unless one has another name than `names`. A misspelt one could use up a key. */
export function known<T extends object>(options: T, ...names: string[]): T {
  const unknown = Object.keys(options).find((name) => !names.includes(name));
  if (unknown !== undefined) throw new TypeError(`there is no option '${unknown}'; choose from ${names.join(", ")}`);
  return options;
}

/**
 * Returns `value` if it is plain data. Anything that JSON would change is refused here, so that it cannot fail a whole
 * batch, or a list of which a part is booked.
 */
export function plain<T>(value: T): T {
  if (Array.isArray(value)) {
    value.forEach(plain);
  } else if (typeof value === "string") {
    if (!value.isWellFormed()) throw new TypeError("a text has half of a character, as from a cut emoji");
  } else if (Object.prototype.toString.call(value) === "[object Object]") {
    for (const name in value) {
      plain(name);
      plain(value[name]);
    }
  } else if (!(value === null || value === undefined || typeof value === "boolean" || Number.isFinite(value))) {
    throw new TypeError(`a request takes texts and plain objects, not this ${typeof value}`);
  }
  return value;
}
