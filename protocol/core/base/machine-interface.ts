// The interface of the state machines that make decisions about time, order and failure.
//
// A machine receives an input together with the current time, and returns effects for its host to
// perform. It never uses a timer, a socket, a clock or `await`. As a result, a Durable Object
// cannot interleave other work with a decision, tests control the time, and the simulator runs the
// same code as the edge.

/**
 * `Input` and `Effect` are unions discriminated by `kind`. The host performs the effects in order.
 */
export interface Machine<Input, Effect> {
  receive(input: Input, nowMs: number): readonly Effect[]
  /** When the machine next needs a `wake` input, or undefined if it has no deadline. */
  readonly wakeAtMs: number | undefined
}

/**
 * Converts a machine's current time to milliseconds since 1970. A client runs its machines on a
 * monotonic clock, so a machine that needs the wall-clock time takes this function as an option. If
 * the option is omitted, as in the simulator, the machine assumes that `nowMs` is the wall-clock
 * time.
 */
export type ToWallClock = (nowMs: number) => number

/** Returns a number in [0, 1), like Math.random. Never use it for secrets. */
export type Random = () => number

export function randomU32(random: Random): number {
  return Math.floor(random() * 2 ** 32)
}
