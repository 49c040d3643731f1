// Remembers the outcomes of appends in the checkpoint, so that an append takes effect at most once,
// however often its author repeats it. Every attempt has the same *append id*.
//
// This memory is bounded, and two rules keep that safe:
//
// 1. An outcome stays for at least `LIFETIME_CHECKPOINTS`. By then, every vertex that was signed
//    without knowing it has expired.
// 2. An author signs only if its checkpoint shows that the append has no outcome yet. An id holds
//    its time of creation, so one number for each author says which ids may have been forgotten.
//
// An author's outcomes from one batch form a *group*. Later checkpoints share that group in its
// encoded form, so that a busy DAG does not encode and index each outcome dozens of times.

import * as t from '../../core/base/formats/codec.ts'
import {
  type Append,
  type AppendId,
  type AuthorOutcomes,
  type Checkpoint,
  OUTCOME_BYTES,
  OUTCOMES,
  type OutcomeGroup,
} from './crypto/wire.ts'
import { LIFETIME_CHECKPOINTS } from './limits.ts'

/**
 * Beyond what rule 1 needs, a checkpoint holds this many outcomes for each of the authors who have
 * appended most recently. That is at most 250 kB.
 */
const OUTCOMES_PER_AUTHOR = 100
const REMEMBERED_AUTHORS = 100

export interface Outcome {
  readonly checkpoint: number
  readonly isAccepted: boolean
}

/** Returns undefined only if the append has certainly not become final by this checkpoint. */
export function findOutcome(
  checkpoint: Checkpoint,
  author: string,
  id: AppendId,
): Outcome | 'forgotten' | undefined {
  const { groups, forgottenBeforeMs } = findAuthor(checkpoint, author)
  return findInGroups(groups, id) ?? (id.timeMs < forgottenBeforeMs ? 'forgotten' : undefined)
}

/**
 * Returns the time for a new append id. It follows all of the author's earlier ids, so that a clock
 * that is behind does not make the new one look forgotten.
 */
export function nextAppendTimeMs(checkpoint: Checkpoint, author: string, dateMs: number): number {
  const { groups, forgottenBeforeMs } = findAuthor(checkpoint, author)
  return Math.max(dateMs, forgottenBeforeMs, ...groups.map((group) => indexOf(group).endsAtMs))
}

/** Leaves out each append that has become final before it. */
export function withoutRepeats(before: Checkpoint, appends: readonly Append[]): Append[] {
  const namesInBatch = new Set<string>()

  return appends.filter(({ vertex: { author }, appendId }) => {
    const name = `${author} ${appendId.text}`
    const { groups } = findAuthor(before, author)
    const isRepeat = namesInBatch.has(name) || findInGroups(groups, appendId) !== undefined
    namesInBatch.add(name)

    return !isRepeat
  })
}

/** Returns the `authors` of the next checkpoint. */
export function recordOutcomes(
  before: Checkpoint,
  appends: readonly Append[],
  accepted: ReadonlySet<Append>,
): AuthorOutcomes[] {
  const checkpoint = before.number + 1
  const byAuthor = Map.groupBy(appends, ({ vertex }) => vertex.author)

  const active = [...byAuthor].map(([author, own]) => {
    const outcomes = own.map((each) => ({
      appendId: each.appendId,
      isAccepted: accepted.has(each),
    }))
    const entry = findAuthor(before, author)
    const group = { checkpoint, outcomes: t.encode(OUTCOMES, outcomes).slice() }

    return { ...entry, groups: [...entry.groups, group] }
  })
  const idle = before.authors.filter(({ author }) => !byAuthor.has(author))

  return [...active, ...idle].map((entry, rank) =>
    forgetOldest(entry, rank < REMEMBERED_AUTHORS ? OUTCOMES_PER_AUTHOR : 0, checkpoint),
  )
}

function forgetOldest(entry: AuthorOutcomes, keptCount: number, number: number): AuthorOutcomes {
  let surplusBytes = outcomeBytes(entry) - keptCount * OUTCOME_BYTES
  let { forgottenBeforeMs } = entry
  const groups: OutcomeGroup[] = []

  for (const group of entry.groups) {
    const { checkpoint, outcomes } = group
    if (surplusBytes <= 0 || checkpoint + LIFETIME_CHECKPOINTS > number) {
      groups.push(group)
      continue
    }

    const forgotten = t.decode(OUTCOMES, outcomes.subarray(0, surplusBytes))
    forgottenBeforeMs = Math.max(forgottenBeforeMs, findEndMs(forgotten))

    if (surplusBytes < outcomes.length) {
      groups.push({ checkpoint, outcomes: outcomes.slice(surplusBytes) })
    }

    surplusBytes -= outcomes.length
  }

  return { author: entry.author, forgottenBeforeMs, groups }
}

export const outcomeBytes = ({ groups }: AuthorOutcomes): number =>
  groups.reduce((sum, { outcomes }) => sum + outcomes.length, 0)

function findAuthor({ authors }: Checkpoint, author: string): AuthorOutcomes {
  const entry = authors.find((each) => each.author === author)
  return entry ?? { author, forgottenBeforeMs: 0, groups: [] }
}

function findInGroups(groups: readonly OutcomeGroup[], id: AppendId): Outcome | undefined {
  for (const group of groups) {
    const isAccepted = indexOf(group).acceptedById.get(id.text)
    if (isAccepted !== undefined) {
      return { checkpoint: group.checkpoint, isAccepted }
    }
  }

  return undefined
}

/** Returns the first time that is later than all of these ids. */
const findEndMs = (outcomes: t.Infer<typeof OUTCOMES>): number =>
  outcomes.reduce((endMs, { appendId }) => Math.max(endMs, appendId.timeMs + 1), 0)

interface GroupIndex {
  readonly acceptedById: ReadonlyMap<string, boolean>
  readonly endsAtMs: number
}

const indexes = new WeakMap<OutcomeGroup, GroupIndex>()

function indexOf(group: OutcomeGroup): GroupIndex {
  const known = indexes.get(group)
  if (known !== undefined) {
    return known
  }

  const outcomes = t.decode(OUTCOMES, group.outcomes)
  const acceptedById = new Map(outcomes.map((each) => [each.appendId.text, each.isAccepted]))
  const index = { acceptedById, endsAtMs: findEndMs(outcomes) }

  indexes.set(group, index)
  return index
}
