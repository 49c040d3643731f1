// Short versions of the long runs: no fork below a third of hostile members, and forks above it.

import { expect, it } from 'vitest'
import { attacked, inPeace } from './simulation/scenarios.ts'

it.each([
  [4, 1, 2_000],
  [10, 3, 300],
])(
  'agreement: %i members with %i hostile ones never have two certificates for a number',
  (members, hostile, decisions) => {
    const counts = attacked({ members, hostile, decisions, seed: 1 })
    expect(counts).toMatchObject({ decided: decisions, forks: 0, undecided: 0 })
    for (const count of [
      counts.ledByMembers,
      counts.edgeAccused,
      counts.partitions,
      counts.reloads,
      counts.epochs,
    ])
      expect(count).toBeGreaterThan(0)
  },
)

it('agreement: 400 members with a hostile fifth never have two certificates for a number', () => {
  expect(attacked({ members: 400, hostile: 80, hostileSigners: 45, decisions: 20, seed: 1 })).toMatchObject({
    decided: 20,
    forks: 0,
    twoPrecommitted: 0,
    undecided: 0,
  })
})

it.each([
  [7, 3, undefined],
  [400, 134, 40],
])('agreement: the attacker forks %i members with %i hostile ones', (members, hostile, hostileSigners) => {
  const setup = {
    members,
    hostile,
    hostileSigners,
    tactics: ['split'],
    hasFaults: false,
    attackMs: 15_000,
  } as const
  expect(attacked({ ...setup, decisions: 12, seed: 1 }).forks).toBeGreaterThan(0)
})

it('agreement: 400 members decide within a simulated second', () => {
  expect(inPeace({ members: 400, decisions: 1, seed: 1 }).p50).toBeLessThanOrEqual(1_000)
})
