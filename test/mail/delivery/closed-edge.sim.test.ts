// Tests how mail depends on the tokens of a closed edge, and what logged-in users may send.

import { beforeEach, expect, it } from 'vitest'
import { MAILBOX_FREE_DRAWS } from '../../../protocol/mail/mailbox/limits.ts'
import { encodePutBatch } from '../../../protocol/mail/put-request.ts'
import { openCorrespondent } from '../../sim/clients/correspondent.ts'
import { FakeRequest, FakeResponse } from '../../sim/clients/platform/http.ts'
import {
  errorCode,
  HOUR,
  MINUTE,
  SECOND,
  startTeam,
  type Tab,
  type TabOptions,
  type Team,
} from '../../sim/clients/team.ts'

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

const open = (userId: string, options?: TabOptions) =>
  openCorrespondent(team.device(userId), options)
const expiresIn = (ms: number) => ({ expiresAt: new Date(team.world.nowMs + ms) })

it('accepts mail only from users whose token grants the mail right', async () => {
  const ada = await open('ada')
  const bob = await open('bob', { access: { rights: ['mail'] } })
  const eve = await open('eve', { access: { rights: ['join'] } })
  expect(await errorCode(eve.send('spam', { to: bob.id }))).toBe('not-allowed')

  const anonymous = new FakeRequest(`https://edge.test/v1/mailboxes/${bob.id}/prekeys`)
  expect(await eve.tab.run(() => team.edge.answer(anonymous))).toMatchObject({ status: 401 })

  await ada.send('hello', { to: bob.id })
  await team.advance(MINUTE)
  expect(bob.messages).toEqual(['hello'])
})

it('still delivers a message when two tokens in a row expire in flight', async () => {
  const bob = await open('bob')
  const ada = await open('ada')

  let refusals = 0
  ada.tab.page.intercept = async (request, forward) => {
    if (request.url.includes(`mailboxes/${bob.id}`) && refusals < 2) {
      refusals++
      const [pass] = request.headers.get('Authorization')?.split(/\.(?=[^.]*$)/) ?? []
      const expired = await team.token({ userId: 'ada', ...expiresIn(-HOUR) })
      request.headers.set('Authorization', `${pass}.${Buffer.from(expired).toString('base64url')}`)
    }

    return forward()
  }

  expect(await ada.send('hello', { to: bob.id })).toMatchObject({ via: 'mailbox' })
  expect(refusals).toBe(2)
})

it('reports queued mail as failed when the application refuses the user permanently', async () => {
  let status = 502
  const token = async () => new FakeResponse('an error page', { status }) as unknown as Response
  const bob = await open('bob')
  const ada = await open('ada', { token })
  const { messageId } = await ada.send('hello', { to: bob.id }).catch((error) => error)

  status = 403
  await team.until(() => ada.receipts.length > 0)
  const error = { code: 'not-allowed', message: expect.any(String) }
  expect(ada.receipts).toEqual([{ id: messageId, to: bob.id, state: 'failed', error }])
})

it('keeps a mailbox socket open while its token is valid, and closes it after the token expires', async () => {
  const valid = await open('ada')
  const expiring = await open('bob', { access: expiresIn(2 * MINUTE) })
  const [socket] = valid.tab.page.connections
  expect(await expiring.status()).toMatchObject({ state: 'open' })

  await team.advance(5 * MINUTE)
  expect(await expiring.status()).toMatchObject({ state: 'failed' })
  expect(await valid.status()).toMatchObject({ state: 'open' })
  expect(socket && valid.tab.page.connections.has(socket)).toBe(true)
})

// ---- mail between logged-in users ---------------------------------------------------------------

type Correspondent = Awaited<ReturnType<typeof open>>

const numbers = (length: number) => Array.from({ length }, (_, at) => at)
const asGuest = { token: () => team.token({}) }

/** Sends the messages at once, and resolves to the number that have reached the mailbox. */
async function sendBurst({ tab, channel }: Correspondent, to: string, count: number) {
  const send = (message: number) => errorCode(channel.send(message, { to }))
  const codes = await tab.run(() => Promise.all(numbers(count).map(send)))

  return codes.filter((code) => code === 'none').length
}

function requestMailbox(tab: Tab, path: string, init?: RequestInit) {
  return tab.run(async (waypost) => {
    const { edge } = team.sdk.getFeatureHost(waypost, 'mail')
    const response = await edge.fetch(`v1/mailboxes/${path}`, init)
    return response.json()
  })
}

/** Puts an envelope with a login as its proof, and resolves to the code of the refusal, if any. */
async function putWithLogin(tab: Tab, to: string): Promise<string | undefined> {
  const envelope = new Uint8Array(4_096)
  const body = encodePutBatch([
    { priority: 'normal', ttlS: 60, proof: { kind: 'login' }, envelope },
  ])
  const { error } = await requestMailbox(tab, `${to}/messages`, { method: 'POST', body })

  return error?.code
}

it('sends a burst in a few requests to a user who is offline and has never replied', async () => {
  const ada = await open('ada')
  const bob = await open('bob')
  await bob.tab.close()

  const requestsBefore = team.edge.requests
  expect(await sendBurst(ada, bob.id, 100)).toBe(100)
  expect(team.edge.requests - requestsBefore).toBeLessThanOrEqual(12)

  expect((await open('bob')).messages).toEqual(numbers(100))
})

it("leaves room for others, whichever of a user's devices, identities and proofs floods a mailbox", async () => {
  team = await startTeam({ vars: { TEST_MAILBOX_MESSAGES_MAX: 32 } })
  const bob = await open('bob')
  const mallory = await open('mallory')
  const guest = await open('guest', asGuest)

  // This gives both of them the mailbox's access key.
  await bob.send('hello', { to: mallory.id })
  await bob.send('hello', { to: guest.id })
  await team.advance(10 * SECOND)
  await bob.tab.close()
  expect(await sendBurst(mallory, bob.id, 30)).toBe(12)

  // The mailbox must also remember whose envelopes it has after a restart.
  team.edge.restart(0)
  const phone = await openCorrespondent(team.device('mallory', 'phone'))
  const otherIdentity = await team.device('mallory', 'tablet').open({ identity: undefined })
  expect(await errorCode(phone.send('more', { to: bob.id }))).toBe('mailbox-full')
  expect(await putWithLogin(otherIdentity, bob.id)).toBe('over-quota')

  expect(await sendBurst(guest, bob.id, 30)).toBe(6)
  expect(await sendBurst(await open('ada'), bob.id, 3)).toBe(3)
})

it('stores a put although junk has just been reported, and fetches the report afterwards', async () => {
  const ada = await open('ada')
  const bob = await open('bob')
  const mallory = await open('mallory')
  await ada.send('before', { to: bob.id })
  await putWithLogin(mallory.tab, bob.id)
  await team.advance(5 * SECOND)

  const answers: string[] = []
  ada.tab.page.intercept = async (request, forward) => {
    const response = await forward()
    answers.push(`${new URL(request.url).pathname.split('/').at(-1)} ${response.status}`)
    return response
  }

  await ada.send('after', { to: bob.id })
  await team.advance(SECOND)
  expect(answers).toEqual(['messages 201', 'devices 200'])
  expect(bob.messages).toEqual(['before', 'after'])
})

it('demands a proof of work from a guest, whose client then provides it', async () => {
  const bob = await open('bob')
  const guest = await open('guest', asGuest)
  expect(await putWithLogin(guest.tab, bob.id)).toBe('not-logged-in')

  await sendBurst(guest, bob.id, 3)
  await team.advance(MINUTE)
  expect(bob.messages).toEqual(numbers(3))
})

it('gives each user an allowance of one-time prekeys, without a proof of work', async () => {
  const bob = await open('bob')
  const draw = (tab: Tab) => requestMailbox(tab, `${bob.id}/prekeys`)
  const ada = await open('ada')
  const { bundle: withOneTime } = await draw(ada.tab)

  for (const { tab } of [await open('eve'), await open('mallory')]) {
    for (let count = 0; count < MAILBOX_FREE_DRAWS / 2; count++) {
      await draw(tab)
    }
  }

  const phone = await team.device('mallory', 'phone').open()
  expect((await draw(phone)).bundle.length).toBeLessThan(withOneTime.length)
  expect((await draw(ada.tab)).bundle.length).toBe(withOneTime.length)
})

it('makes two calls to mailboxes and writes four rows there, for a message with its receipt', async () => {
  const ada = await open('ada')
  const bob = await open('bob')

  async function sendAndReadMeters() {
    await ada.send('hello', { to: bob.id })
    await team.advance(5 * SECOND)

    const calls = team.edge.total('requests', 'MAILBOXES')
    return { calls, rows: team.edge.total('rowsWritten', 'MAILBOXES') }
  }

  const { calls, rows } = await sendAndReadMeters()
  expect(await sendAndReadMeters()).toEqual({ calls: calls + 2, rows: rows + 4 })
})

it('opens a first mailbox in three round trips, of which one enrols the device', async () => {
  const { edge, world } = team
  const answer = edge.answer.bind(edge)
  let roundTrips = 0

  // The edge is so slow that all requests which do not wait for each other overlap.
  edge.answer = async (request) => {
    const roundTrip = roundTrips + 1
    await new Promise<void>((resolve) => world.at(world.nowMs + 500, () => edge.realm.run(resolve)))
    roundTrips = Math.max(roundTrips, roundTrip)

    return answer(request)
  }

  const ada = await open('ada')
  expect(await ada.status()).toMatchObject({ state: 'open' })
  expect(roundTrips).toBe(3)
})
