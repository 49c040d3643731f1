// Runs short versions of the long runs. There must be no fork while fewer than a third of the
// members are hostile, and the attacker must be able to cause one when more than a third are
// hostile.

import { expect, it } from 'vitest'
import { expectReleased } from '../../support/released.ts'
import { attacked, undisturbed } from './simulation/scenarios.ts'
import type { World } from './simulation/world.ts'

/** Once the network has settled, only a member with an open proposal may still hold a timer. */
function expectIdle(world: World): void {
  world.queue.runs(60_000)
  for (const { machine } of world.honest) {
    if (machine?.ledger.open.size === 0) {
      expectReleased(machine, ['wakeAtMs'])
    }
  }
}

it.each([
  [4, 1, 2_000],
  [10, 3, 300],
])(
  'never certifies two values for the same decision among %i members, of whom %i are hostile',
  (members, hostile, decisions) => {
    const counts = attacked({ members, hostile, decisions, seed: 1, ended: expectIdle })
    expect(counts).toMatchObject({ decided: decisions, forks: 0, wrongStates: 0, undecided: 0 })

    for (const count of [
      counts.ledByMembers,
      counts.edgeAccused,
      counts.partitions,
      counts.reloads,
      counts.epochs,
      counts.skips,
      counts.refusedStates,
    ]) {
      expect(count).toBeGreaterThan(0)
    }
  },
)

it('can be forked by an attacker when three of seven members are hostile', () => {
  const attack = { tactics: ['split'], hasFaults: false, attackMs: 15_000 } as const
  const { forks } = attacked({ ...attack, members: 7, hostile: 3, decisions: 12, seed: 1 })
  expect(forks).toBeGreaterThan(0)
})

it('reaches a decision among 64 members within one simulated second', () => {
  expect(undisturbed({ members: 64, decisions: 1, seed: 1 }).p50).toBeLessThanOrEqual(1_000)
})
