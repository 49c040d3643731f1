// Tests senders against a malicious edge that returns false responses when they request prekeys or
// store envelopes.

import { describe, expect, it } from 'vitest'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import {
  HEAD_BYTES,
  joinBundle,
  type SplitPublication,
  splitPublication,
} from '../../../protocol/mail/crypto/prekey-publication.ts'
import { rotatePrekeys } from '../../../protocol/mail/crypto/prekeys.ts'
import { codeOf } from '../../support/clients/clients.ts'
import { type MailOwner, newOwner } from '../support/participants.ts'
import { type Answer, ENDLESS } from './hostile-edge.ts'
import { edge, opens } from './hostile-setup.ts'

const DAY_MS = 24 * 3_600_000

describe('a sender that gets a false response to a put', () => {
  const answers: readonly [string, Answer | 'never'][] = [
    ['is 500', { status: 500 }],
    [
      'is a 429 with an endless retry delay',
      { status: 429, body: { error: { code: 'rate-limited', retryAfterMs: 1e300 } } },
    ],
    [
      'has the name of an Object method as its error code',
      { status: 400, body: { error: { code: 'toString' } } },
    ],
    [
      'confirms a different envelope',
      { status: 201, body: { stored: [{ id: 'AAAAAAAAAAAAAAAAAAAAAA' }] } },
    ],
    ['is a page', { status: 200, body: '<html>Welcome to our Wi-Fi</html>' }],
    ['is empty', { status: 200 }],
    ['never comes', 'never'],
  ]

  it.each(answers)('does not treat the message as stored if the response %s', async (_, answer) => {
    const [alice, bob] = [await opens(), await opens()]
    edge.lies.put = () => answer
    const sending = alice.mail.send('hello', { to: bob.id }).then(
      ({ via }) => via,
      ({ code }) => code as string,
    )
    await expect.poll(() => edge.puts).toBeGreaterThan(0)
    const outcome = await Promise.race([
      sending,
      new Promise((resolve) => setTimeout(resolve, 700)),
    ])
    expect(outcome).not.toBe('mailbox')
    expect(edge.puts).toBeLessThan(3)

    if (outcome !== undefined) {
      return // A refusal is final.
    }

    edge.lies = {}
    await alice.waypost.close()
    expect(await sending).toBe('closed')
  })
})

it('a sender stops reading a response body that never ends', async () => {
  const [alice, bob] = [await opens(), await opens()]
  edge.lies.put = () => ({ status: 200, body: ENDLESS })
  const sending = codeOf(alice.mail.send('hello', { to: bob.id }))
  await expect.poll(() => edge.brokenOff, { timeout: 5_000 }).toBeGreaterThan(0)
  await alice.waypost.close()
  expect(await sending).toBe('closed')
})

describe('a sender that gets forged prekeys', () => {
  /** Returns the sender's error code, and the number of messages that reached the edge. */
  async function outcomeOf(bundle: (owner: MailOwner) => Promise<Uint8Array>): Promise<unknown> {
    const [alice, owner] = [await opens(), await newOwner()]
    const answer = edge.drawn(await bundle(owner))
    edge.box(owner.text).devices = [(await newOwner()).text]
    edge.lies.draw = () => answer
    const outcome = await codeOf(alice.mail.send('hello', { to: owner.text }))

    return [outcome, edge.puts]
  }

  const madeBy = async (owner: MailOwner, nowMs = Date.now()) => {
    const { publication } = await rotatePrekeys(await openSuite(), owner, nowMs, undefined, 2)
    return splitPublication(publication) as SplitPublication
  }

  it.each<[string, (owner: MailOwner) => Promise<Uint8Array>]>([
    ["another peer's keys", async () => (await madeBy(await newOwner())).head],
    ['expired ones', async (owner) => (await madeBy(owner, Date.now() - 366 * DAY_MS)).head],
    [
      'keys with an invalid signature',
      async (owner) => {
        const { head } = await madeBy(owner)
        return head.map((byte, i) => (i === 40 ? byte ^ 1 : byte))
      },
    ],
    [
      'a one-time prekey of another publication',
      async (owner) => {
        const other = await madeBy(owner)
        return joinBundle((await madeBy(owner)).head, other.oneTime[0])
      },
    ],
    ['a truncated bundle', async (owner) => (await madeBy(owner)).head.subarray(0, HEAD_BYTES / 2)],
  ])('sends nothing if the edge returns %s', async (_, bundle) => {
    expect(await outcomeOf(bundle)).toEqual(['not-allowed', 0])
  })
})
