// Tests that a real mailbox treats each envelope of a batch as if it had arrived alone, and never
// stores one ahead of an earlier one.

import { expect, it, vi } from 'vitest'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { Account } from '../../../protocol/core/edge/allowance/account.ts'
import { envelopeCost } from '../../../protocol/mail/cost.ts'
import { MAIL_BATCH_ENVELOPES_MAX } from '../../../protocol/mail/limits.ts'
import { MAILBOX_FRAME_BYTES_MAX } from '../../../protocol/mail/mailbox/limits.ts'
import { encodePutBatch, type PutRequest } from '../../../protocol/mail/put-request.ts'
import { askWith, deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { type Answered, fetchEdge, ORIGIN } from '../../support/edge/request.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'
import {
  contactPut,
  idOf,
  type MailOwner,
  newEnvelope,
  newOwner,
  workProof,
} from '../support/participants.ts'
import { allows, asOwner, put } from './http.edge.ts'
import { pathOf } from './socket.edge.ts'

async function mailboxAndPuts(count: number) {
  const owner = await newOwner()
  await allows(owner)
  const puts = await Promise.all(
    Array.from({ length: count }, () => contactPut(owner, { priority: 'critical' })),
  )

  return { owner, puts }
}

const idsOf = (puts: readonly PutRequest[]) =>
  Promise.all(puts.map(({ envelope }) => idOf(envelope).then(toBase64url)))
const confirmedBy = ({ body }: Answered) => body.stored.map(({ id }) => id)
const storedFor = async (owner: MailOwner) =>
  (await asOwner(owner, '/messages')).body.messages.map(({ id }) => id)

it('stores the longest batch in order, and refuses a longer one', async () => {
  const { owner, puts } = await mailboxAndPuts(MAIL_BATCH_ENVELOPES_MAX + 1)
  expect((await put(owner, ...puts)).body.error.code).toBe('malformed')
  puts.pop()
  expect(confirmedBy(await put(owner, ...puts))).toEqual(await idsOf(puts))
  expect(await storedFor(owner)).toEqual(await idsOf(puts))
})

it('stores each envelope once and in order if a batch is repeated, extended or sent twice at once', async () => {
  const { owner, puts } = await mailboxAndPuts(6)
  await Promise.all([put(owner, ...puts.slice(0, 4)), put(owner, ...puts.slice(0, 4))])
  const { status, body } = await put(owner, ...puts.slice(2), ...puts.slice(5))
  expect(status).toBe(201)
  expect(body.stored.map(({ known }) => known)).toEqual([true, true, false, false, true])
  expect((await put(owner, ...puts)).status).toBe(200)
  expect(await storedFor(owner)).toEqual(await idsOf(puts))
})

it.for([
  { code: 'bad-access', accepted: 2, vars: {}, envelope: newEnvelope },
  { code: 'malformed', accepted: 2, vars: {}, envelope: () => newEnvelope(100) },
  { code: 'over-quota', accepted: 4, vars: { TEST_MAILBOX_MESSAGES_MAX: '4' } },
  { code: 'rate-limited', accepted: 2, vars: { TEST_MAILBOX_CONTACTS_BYTES_PER_SECOND: '1024' } },
])(
  'ends a batch at an envelope that is refused as $code, and reports that when the rest is sent again',
  ({ code, accepted, vars, envelope }) =>
    deployedWith(vars, async () => {
      freezeClock()
      const { owner, puts } = await mailboxAndPuts(6)

      if (envelope !== undefined) {
        puts[accepted] = { ...puts[accepted]!, envelope: envelope() }
      }

      const expected = await idsOf(puts.slice(0, accepted))
      expect(confirmedBy(await put(owner, ...puts))).toEqual(expected)
      expect((await put(owner, ...puts.slice(accepted))).body.error.code).toBe(code)
      expect(await storedFor(owner)).toEqual(expected)
    }),
)

it('verifies only one proof of work per request, even if it is a replay', () =>
  deployedWith({ PROOF_OF_WORK_BITS: '4' }, async () => {
    const { owner, puts } = await mailboxAndPuts(1)
    const { challenge } = (await fetchEdge(pathOf(owner, '/prekeys'))).body
    const place = { origin: ORIGIN, network: owner.network }
    const proof = await workProof(
      owner.id,
      fromBase64url(challenge as string)!,
      puts[0]!.envelope,
      place,
    )

    const replays = Array.from({ length: 5 }, () => ({ ...puts[0]!, proof }))
    expect(confirmedBy(await put(owner, ...replays))).toHaveLength(1)
    expect(confirmedBy(await put(owner, ...replays))).toHaveLength(1)
  }))

it('draws exactly the cost of a batch from the allowance, and refunds the envelopes that it does not store', () =>
  deployedWith({ TEST_MAILBOX_MESSAGES_MAX: '4' }, async () => {
    freezeClock()
    const [first, second] = [await mailboxAndPuts(7), await mailboxAndPuts(3)]
    using draw = vi.spyOn(Account.prototype, 'draw')
    const headers = { 'CF-Connecting-IP': '203.0.113.69' }

    for (const { owner, puts } of [first, second]) {
      await fetchEdge(pathOf(owner, '/messages'), {
        method: 'POST',
        headers,
        body: encodePutBatch(puts),
      })

      expect(await storedFor(owner)).toEqual(await idsOf(puts.slice(0, 4)))

      // Separate draws would have added advances. The refund for the first batch pays for the
      // second.
      const { bytes } = envelopeCost(newEnvelope().length, 0, {
        needsHousekeeping: true,
        pushRows: 0,
      })
      expect(draw.mock.results).toMatchObject([{ value: { charged: { bytes: 7 * bytes } } }])
    }
  }))

it.for([
  { kind: 'native', streamOf: (bytes: Uint8Array) => new Blob([bytes]).stream() },
  {
    kind: 'transformed',
    streamOf: (bytes: Uint8Array) =>
      new Blob([bytes])
        .stream()
        .pipeThrough(new TransformStream({ transform: (chunk, output) => output.enqueue(chunk) })),
  },
])(
  'reads and limits a long body in a $kind stream, even if its declared length is too short',
  async ({ streamOf }) => {
    const { owner, puts } = await mailboxAndPuts(20)
    const init = { method: 'POST', headers: { 'Content-Length': '40000' } }
    const post = (bytes: Uint8Array) =>
      askWith({}, ORIGIN + pathOf(owner, '/messages'), { ...init, body: streamOf(bytes) })
    expect((await post(encodePutBatch(puts))).status).toBe(201)
    expect(await storedFor(owner)).toEqual(await idsOf(puts))
    expect((await post(new Uint8Array(MAILBOX_FRAME_BYTES_MAX + 1))).status).toBe(413)
  },
)
