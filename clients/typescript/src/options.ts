// Checks what a compiler would, because a program in plain JavaScript has none.

/** Returns `options`, unless one has another name than `names`. A misspelt one could cancel a key. */
export function known<T extends object>(options: T, ...names: string[]): T {
  const unknown = Object.keys(options).find((name) => !names.includes(name));
  if (unknown !== undefined) throw new TypeError(`there is no option '${unknown}'; choose from ${names.join(", ")}`);
  return options;
}

/**
 * Returns a copy of plain data. Anything that JSON would change is refused here, so that it cannot fail a whole
 * batch, or a list of which a part is booked.
 */
export function plainCopy(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(plainCopy);
  // Half of a character, as from a cut emoji, is a surrogate on its own.
  if (typeof value === "string" && !/\p{Surrogate}/u.test(value)) return value;
  if (value === null || value === undefined || typeof value === "boolean" || Number.isFinite(value)) return value;

  if (Object.prototype.toString.call(value) !== "[object Object]") {
    throw new TypeError(`a write takes whole texts and plain objects, not this ${typeof value}`);
  }
  return Object.fromEntries(Object.entries(value).map((pair) => pair.map(plainCopy) as [string, unknown]));
}
