// Twenty senders and five owners use mailboxes while the edge is killed and connections break in
// the middle of frames. Every confirmed put must be delivered, in order within its priority, and
// acknowledged envelopes must not be redelivered.

import { expect, it } from 'vitest'
import { killAgainAndAgain, type MailboxKillOptions } from './mailbox-kills.ts'

// Each test takes ten seconds, and several times as long on a busy machine.
const timeout = 240_000

async function survives(terms: Omit<MailboxKillOptions, 'seed'>): Promise<void> {
  const seed = Math.floor(Math.random() * 2 ** 31)
  const { faults, counts } = await killAgainAndAgain({ ...terms, seed })
  console.log(`mailboxes (seed ${seed}): ${JSON.stringify(counts)}`)

  // One bug usually affects many envelopes, so showing the first ten faults is enough.
  expect([faults.length, ...faults.slice(0, 10)]).toEqual([0])
  expect(counts.delivered).toBe(counts.answered)

  // Checks that the run was meaningful: many puts were confirmed, and some of them only after a
  // retry.
  expect(counts.answered).toBeGreaterThan(50)
  expect(counts.answeredKnown).toBeGreaterThan(0)
}

it('a mailbox loses no envelopes when its edge is killed', { timeout }, () =>
  survives({ kills: 6, cutsPerKill: 0 }),
)

it('a mailbox loses no envelopes when connections break in the middle of frames', { timeout }, () =>
  survives({ kills: 1, cutsPerKill: 8 }),
)
