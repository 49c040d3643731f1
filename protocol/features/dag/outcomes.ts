// Remembers the outcomes of appends in the checkpoint, so that an append takes effect at most once,
// however often its author repeats it. Every attempt is a new vertex with the same *append id*.
//
// This memory is bounded, and two rules keep that safe:
//
// 1. An outcome stays for at least `LIFETIME_CHECKPOINTS`. By then, every vertex that was signed
//    without knowing it has expired.
// 2. An author signs only if its checkpoint shows that the append has no outcome yet. An id holds
//    its time of creation, so one number for each author says which ids may have been forgotten.

import type { AppendId, AuthorOutcomes, Checkpoint, Outcome, Vertex } from './crypto/wire.ts'
import { LIFETIME_CHECKPOINTS } from './limits.ts'

/**
 * Beyond what rule 1 needs, a checkpoint holds this many outcomes for each of the authors who have
 * appended most recently. At 21 bytes each, that is at most 210 kB.
 */
const OUTCOMES_PER_AUTHOR = 100
const REMEMBERED_AUTHORS = 100

/** Returns undefined only if the append has certainly not become final by this checkpoint. */
export function findOutcome(
  checkpoint: Checkpoint,
  author: string,
  id: AppendId,
): Outcome | 'forgotten' | undefined {
  const { outcomes = [], forgottenBeforeMs = 0 } = findAuthor(checkpoint, author) ?? {}
  const outcome = outcomes.find(({ appendId }) => appendId.nonce === id.nonce)

  return outcome ?? (id.timeMs < forgottenBeforeMs ? 'forgotten' : undefined)
}

/**
 * Returns the time for a new append id. It follows all of the author's earlier ids, so that a clock
 * that is behind does not make the new one look forgotten.
 */
export function nextAppendTimeMs(checkpoint: Checkpoint, author: string, dateMs: number): number {
  const { outcomes = [], forgottenBeforeMs = 0 } = findAuthor(checkpoint, author) ?? {}

  return outcomes.reduce(
    (timeMs, { appendId }) => Math.max(timeMs, appendId.timeMs + 1),
    Math.max(dateMs, forgottenBeforeMs),
  )
}

/** Leaves out each vertex whose append has become final before it. */
export function withoutRepeats(before: Checkpoint, vertices: readonly Vertex[]): Vertex[] {
  const nameOf = (author: string, { nonce }: AppendId) => `${author} ${nonce}`
  const finalNames = new Set(
    before.authors.flatMap(({ author, outcomes }) =>
      outcomes.map(({ appendId }) => nameOf(author, appendId)),
    ),
  )

  return vertices.filter(({ author, appendId }) => {
    const name = nameOf(author, appendId)
    const isRepeat = finalNames.has(name)
    finalNames.add(name)

    return !isRepeat
  })
}

/** Returns the `authors` of the next checkpoint. `results` says which vertices were accepted. */
export function recordOutcomes(
  before: Checkpoint,
  vertices: readonly Vertex[],
  results: readonly boolean[],
): AuthorOutcomes[] {
  const checkpoint = before.number + 1
  const added = vertices.map(({ author, appendId }, index) => ({
    author,
    outcome: { appendId, checkpoint, isAccepted: results[index] ?? false },
  }))
  const addedByAuthor = Map.groupBy(added, ({ author }) => author)

  const active = [...addedByAuthor].map(([author, entries]) => {
    const { outcomes = [], forgottenBeforeMs = 0 } = findAuthor(before, author) ?? {}
    const newOutcomes = entries.map(({ outcome }) => outcome)
    return { author, forgottenBeforeMs, outcomes: [...outcomes, ...newOutcomes] }
  })
  const idle = before.authors.filter(({ author }) => !addedByAuthor.has(author))

  return [...active, ...idle].map((entry, rank) =>
    forgetOldest(entry, rank < REMEMBERED_AUTHORS ? OUTCOMES_PER_AUTHOR : 0, checkpoint),
  )
}

function forgetOldest(entry: AuthorOutcomes, keptCount: number, number: number): AuthorOutcomes {
  const { author, outcomes } = entry
  const forgotten = outcomes
    .slice(0, Math.max(0, outcomes.length - keptCount))
    .filter(({ checkpoint }) => checkpoint + LIFETIME_CHECKPOINTS <= number)

  const forgottenBeforeMs = forgotten.reduce(
    (timeMs, { appendId }) => Math.max(timeMs, appendId.timeMs + 1),
    entry.forgottenBeforeMs,
  )

  return { author, forgottenBeforeMs, outcomes: outcomes.slice(forgotten.length) }
}

function findAuthor({ authors }: Checkpoint, author: string): AuthorOutcomes | undefined {
  return authors.find((entry) => entry.author === author)
}
