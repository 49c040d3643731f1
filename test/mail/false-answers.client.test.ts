// A malicious edge that gives senders false answers: to requests for prekeys, and to messages for a mailbox.

import { describe, expect, it } from 'vitest'
import { openSuite } from '../../client/core/identity/identity.ts'
import {
  HEAD_BYTES,
  joinBundle,
  type Split,
  splitPublication,
} from '../../protocol/mail/crypto/prekey-publication.ts'
import { makePrekeys } from '../../protocol/mail/crypto/prekeys.ts'
import { codeOf } from '../support/clients.ts'
import { type Answer, ENDLESS } from './hostile-edge.ts'
import { edge, opens } from './hostile-setup.ts'
import { type MailOwner, newOwner } from './participants.ts'

const DAY_MS = 24 * 3_600_000

describe('false answers to a message', () => {
  const answers: readonly [string, Answer | 'never'][] = [
    ['is 500', { status: 500 }],
    [
      'is 429, and a wait without end',
      { status: 429, body: { error: { code: 'rate-limited', retryAfterMs: 1e300 } } },
    ],
    ['is the name of a method of every object', { status: 400, body: { error: { code: 'toString' } } }],
    ['is stored, of another envelope', { status: 201, body: { id: 'AAAAAAAAAAAAAAAAAAAAAA' } }],
    ['is a page', { status: 200, body: '<html>Welcome to our Wi-Fi</html>' }],
    ['is empty', { status: 200 }],
    ['never comes', 'never'],
  ]
  it.each(answers)('edge whose answer %s: confirms nothing, and the client waits', async (_, answer) => {
    const [alice, bob] = [await opens(), await opens()]
    edge.lies.put = () => answer
    const sending = alice.mail.send('hello', { to: bob.id }).then(
      ({ via }) => via,
      ({ code }) => code as string,
    )
    await expect.poll(() => edge.puts).toBeGreaterThan(0)
    const outcome = await Promise.race([sending, new Promise((resolve) => setTimeout(resolve, 700))])
    expect(outcome).not.toBe('mailbox')
    expect(edge.puts).toBeLessThan(3)
    if (outcome !== undefined) return // A refusal is final.
    edge.lies = {}
    await alice.waypost.close()
    expect(await sending).toBe('closed')
  })
})

it('endless answer: the client stops reading it', async () => {
  const [alice, bob] = [await opens(), await opens()]
  edge.lies.put = () => ({ status: 200, body: ENDLESS })
  const sending = codeOf(alice.mail.send('hello', { to: bob.id }))
  await expect.poll(() => edge.brokenOff, { timeout: 5_000 }).toBeGreaterThan(0)
  await alice.waypost.close()
  expect(await sending).toBe('closed')
})

describe('an edge that gives a sender', () => {
  /** Returns the error code of the sender, and the number of messages that reached the edge. */
  async function outcomeOf(bundle: (owner: MailOwner) => Promise<Uint8Array>): Promise<unknown> {
    const [alice, owner] = [await opens(), await newOwner()]
    const answer = edge.drawn(await bundle(owner))
    edge.lies.draw = () => answer
    const outcome = await codeOf(alice.mail.send('hello', { to: owner.text }))
    return [outcome, edge.puts]
  }
  const madeBy = async (owner: MailOwner, nowMs = Date.now()) => {
    const { publication } = await makePrekeys(await openSuite(), owner, nowMs, undefined, 2)
    return splitPublication(publication) as Split
  }

  it.each<[string, (owner: MailOwner) => Promise<Uint8Array>]>([
    ['those of another peer', async () => (await madeBy(await newOwner())).head],
    ['expired ones', async (owner) => (await madeBy(owner, Date.now() - 31 * DAY_MS)).head],
    [
      'ones with a wrong signature',
      async (owner) => {
        const { head } = await madeBy(owner)
        return head.map((byte, i) => (i === 40 ? byte ^ 1 : byte))
      },
    ],
    [
      'a one-time prekey of another publication',
      async (owner) => {
        const other = await madeBy(owner)
        return joinBundle((await madeBy(owner)).head, other.oneTime[0]?.bytes)
      },
    ],
    ['half of the bytes', async (owner) => (await madeBy(owner)).head.subarray(0, HEAD_BYTES / 2)],
  ])('mail: is not sent if the edge gives %s as prekeys', async (_, bundle) => {
    expect(await outcomeOf(bundle)).toEqual(['not-allowed', 0])
  })
})
