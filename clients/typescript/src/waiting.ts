// Waits that a deadline or a signal ends. All times are seconds of `now`.

export const now = () => performance.now() / 1000;

/** A longer timer would fire at once. */
const MAX_TIMER_MS = 2 ** 31 - 1;

const watchers = new WeakMap<AbortSignal, Set<() => void>>();

/** A signal gets only one listener, because adding each of thousands would take time in proportion to the rest. */
function watchersOf(signal: AbortSignal): Set<() => void> {
  return watchers.get(signal) ?? listenTo(signal);
}

function listenTo(signal: AbortSignal): Set<() => void> {
  const all = new Set<() => void>();
  signal.addEventListener("abort", () => all.forEach((wake) => wake()), { once: true });
  watchers.set(signal, all);
  return all;
}

/** Returns the value that `begin` passes to its callback, or undefined if the time is up or a signal aborts. */
export function wait<T>(
  until: number,
  signals: readonly AbortSignal[],
  begin?: (done: (value: T) => void) => void,
): Promise<T | undefined> {
  return new Promise((resolve) => {
    if (signals.some((signal) => signal.aborted)) return resolve(undefined);

    const done = (value?: T) => {
      clearTimeout(timer);
      for (const signal of signals) watchersOf(signal).delete(done);
      resolve(value);
    };
    // Node.js keeps a list for each length of a timer, so whole milliseconds let the calls share one.
    const timer = setTimeout(done, Math.min(Math.max(1, Math.ceil(1000 * (until - now()))), MAX_TIMER_MS));
    for (const signal of signals) watchersOf(signal).add(done);
    begin?.(done);
  });
}

/** Lets a limited number of attempts run at once, in the order of their arrival. */
export class Turns {
  #free: number;
  readonly #line = new Set<() => void>();

  constructor(limit: number) {
    this.#free = limit;
  }

  /** Takes a turn if one is free. */
  take(): boolean {
    if (this.#free === 0) return false;
    this.#free--;
    return true;
  }

  /** Waits for the next free turn. Returns whether it has come. */
  async waitForOne(until: number, signals: readonly AbortSignal[]): Promise<boolean> {
    let hasTurn = false;
    let admit = () => {};
    await wait<void>(until, signals, (done) => {
      admit = () => {
        hasTurn = true;
        done();
      };
      this.#line.add(admit);
    });
    this.#line.delete(admit);
    return hasTurn;
  }

  release(): void {
    for (const admit of this.#line) {
      this.#line.delete(admit);
      return admit();
    }
    this.#free++;
  }
}
