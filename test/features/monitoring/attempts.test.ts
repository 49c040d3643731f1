// Tests the rules that mark direct connections between two internet providers as rarely working,
// and how much a dishonest client can influence the result.

import { describe, expect, it } from 'vitest'
import {
  ATTEMPT_HALF_LIFE_MS,
  ATTEMPT_VOTES_MAX,
  type Attempt,
  rarelyWorkingUntilMs,
  type Vote,
  withVote,
} from '../../../protocol/features/monitoring/attempts.ts'

const NOW_MS = 1_700_000_000_000

const attempt = (one: string, other: string, opened = false): Attempt => ({
  ends: [
    { provider: 1, prefix: one, nat: 'cone' },
    { provider: 2, prefix: other, nat: 'symmetric' },
  ],
  opened,
  payer: 'local',
})
const many = (length: number, make: (i: number) => Attempt) =>
  Array.from({ length }, (_, i) => make(i))
const failures = (count: number) => many(count, (i) => attempt(`a${i}`, `b${i}`))
const successes = (count: number) => many(count, (i) => attempt(`c${i}`, `d${i}`, true))
const votesOf = (attempts: readonly Attempt[]) =>
  attempts.reduce((votes, each) => withVote(votes, each, NOW_MS), [] as readonly Vote[])
const isRarelyWorking = (...attempts: Attempt[][]) =>
  rarelyWorkingUntilMs(votesOf(attempts.flat()), NOW_MS) !== undefined

describe('direct connection attempts', () => {
  it('marks a pair of providers as rarely working if fewer than 5% of at least 20 attempts succeeded', () => {
    expect([isRarelyWorking(failures(19)), isRarelyWorking(failures(20))]).toEqual([false, true])
    expect(isRarelyWorking(failures(39), successes(2))).toBe(true)
    expect(isRarelyWorking(failures(38), successes(2))).toBe(false)
  })

  it('halves the weight of a vote each hour', () => {
    expect(rarelyWorkingUntilMs(votesOf(failures(80)), NOW_MS)).toBe(
      NOW_MS + 2 * ATTEMPT_HALF_LIFE_MS,
    )
    expect(
      rarelyWorkingUntilMs(votesOf(failures(39)), NOW_MS + ATTEMPT_HALF_LIFE_MS),
    ).toBeUndefined()
  })

  it('counts one vote per IP prefix, whether the prefix belongs to the reporter or to the reported peer', () => {
    expect(votesOf(many(500, (i) => attempt('liar', `b${i}`)))).toHaveLength(1)
    expect(votesOf(many(500, (i) => attempt(`a${i}`, 'liar')))).toHaveLength(1)
    expect(isRarelyWorking(many(500, (i) => attempt(`liar${i % 19}`, `b${i}`)))).toBe(false)
  })

  it('does not let a reported failure replace a recent success', () => {
    const lies = many(2, (i) => attempt(`liar${i}`, `d${i}`))
    expect(isRarelyWorking(successes(2), failures(30), lies)).toBe(false)
  })

  it('stores a limited number of votes per pair of providers', () => {
    expect(votesOf(failures(300))).toHaveLength(ATTEMPT_VOTES_MAX)
  })
})

it('reports from one IP prefix cannot erase the successful attempts that other prefixes reported', () => {
  const lies = many(30, (i) => attempt('liar', `d${i}`, true))
  expect(isRarelyWorking(failures(30), successes(30), lies)).toBe(false)
})
