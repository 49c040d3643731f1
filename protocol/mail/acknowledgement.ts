// The cumulative acknowledgement with which a device tells a sender what became of its messages.
//
// Each acknowledgement describes a whole stream (the numbered messages from one sender at one
// priority), so a later one makes up for any that were lost. What became of a message is its
// *fate*. Consecutive messages with the same fate form a *run*, which keeps an acknowledgement
// small: ten thousand messages that have all been handled take nine bytes. The inbox stores these
// runs for each stream, and updates them with the functions here.

import * as t from '../core/base/codec.ts'

/**
 * Maximum number of runs in a stream. Beyond it, the oldest messages count as `skipped`, so they
 * expire unless an earlier acknowledgement has confirmed them.
 */
export const RUNS_MAX = 1_024

export const streamIdCodec = t.base64url(16)
export const messageNumberCodec = t.checked(t.u64, Number.isSafeInteger)

const RUN = t.record({
  /** The run's last message. It begins after the previous run. */
  through: messageNumberCodec,
  /** `skipped` confirms nothing, but says that the device no longer waits for these messages. */
  fate: t.oneOf('skipped', 'delivered', 'handled', 'refused'),
})
export type Run = t.Infer<typeof RUN>
export type Fate = Run['fate']
export const RUNS = t.list(RUN, { count: t.u16, max: RUNS_MAX })

export const ACKNOWLEDGEMENT = t.record({
  stream: streamIdCodec,
  /** Counts the stream's changes at the receiver. */
  revision: t.u48,
  /** Asks the sender to repeat everything after the last run. */
  hasGap: t.flag,
  runs: RUNS,
})
export type Acknowledgement = t.Infer<typeof ACKNOWLEDGEMENT>

/** Returns the number of the last message that has a fate. Numbers start at 1. */
export function lastNumber(runs: readonly Run[]): number {
  return runs.at(-1)?.through ?? 0
}

export function findFate(runs: readonly Run[], number: number): Fate | undefined {
  return runs.find((run) => run.through >= number)?.fate
}

/** Records one message's fate. Any numbers between the last run and this one are skipped. */
export function withFate(runs: readonly Run[], number: number, fate: Fate): readonly Run[] {
  // Split the run that contains the message. `compact` joins the pieces whose fates agree.
  return compact([
    ...runs.filter((run) => run.through < number - 1),
    { through: number - 1, fate: findFate(runs, number - 1) ?? 'skipped' },
    { through: number, fate },
    ...runs.filter((run) => run.through > number),
  ])
}

/**
 * Marks all messages before `oldest` as skipped, which merges them into one run. `oldest` is the
 * first message for which the sender still wants an acknowledgement.
 */
export function forgetBefore(runs: readonly Run[], oldest: number): readonly Run[] {
  const remaining = runs.filter((run) => run.through >= oldest)
  return compact([{ through: oldest - 1, fate: 'skipped' }, ...remaining])
}

/** Merges neighbouring runs with the same fate, and skips the oldest beyond `RUNS_MAX`. */
function compact(runs: readonly Run[]): readonly Run[] {
  const merged = runs.filter((run, index) => run.fate !== runs[index + 1]?.fate)
  if (merged.length <= RUNS_MAX) {
    return merged
  }

  const forgotten = merged.splice(0, merged.length - RUNS_MAX + 1)
  return [{ through: lastNumber(forgotten), fate: 'skipped' }, ...merged]
}
