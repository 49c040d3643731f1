// The interface of all machines, which make the decisions of Waypost.
//
// A machine gets inputs with their time, and returns effects for its host to perform. It uses no timer, socket, clock or `await`. So a
// Durable Object cannot interleave during a decision, tests control the time, and the simulator runs the code of the edge.

/** `Input` and `Effect` are unions with a `kind`. Effects are performed in order. */
export interface Machine<Input, Effect> {
  receive(input: Input, nowMs: number): readonly Effect[]
  /** When the machine next needs a `wake` input. Undefined: only after another input. */
  readonly wakeAtMs: number | undefined
}

/**
 * Returns the date, in milliseconds since 1970, given the present time of a machine. In a client that time is monotonic, so a machine that
 * also deals with dates takes this port. Without it, the machine's time is the date, as it is in the simulator.
 */
export type DateOf = (nowMs: number) => number

/** Like Math.random: at least 0 and less than 1. Not for secrets. */
export type Random = () => number

export function randomU32(random: Random): number {
  return Math.floor(random() * 2 ** 32)
}
