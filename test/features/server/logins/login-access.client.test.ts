// Tests the `access` event of a client with `auth`, and the waiting room in which a refused client
// keeps a socket so that `backend.revoke()` can reach it.

import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { openDocument } from '../../../../client/features/documents/index.ts'
import type { LoginAccess } from '../../../../client/features/server/index.ts'
import type { LoggedInWaypost, ReadyWaypost } from '../../../../client/index.ts'
import type { Topology } from '../../../../protocol/features/monitoring/topology.ts'
import { codeOf } from '../../../support/clients/clients.ts'
import { peeringOf } from '../../../support/clients/peering.ts'
import { TOKEN_SECRET } from '../../../support/clients/tokens.ts'
import { closeErrorOf, newUser } from '../../../support/clients/users.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { Browser } from './login-app.ts'

let edge: LocalEdge
beforeAll(async () => {
  const vars = { TOKEN_SECRET, REPORT_EVERY_MS: 1_000, NETWORK_VIEW: 'open' }
  edge = await LocalEdge.start({ vars })
})
afterAll(() => edge.stop())

/** The client has no mail, so its only sockets are those of its rooms and documents. */
async function openPage(access: Partial<LoginAccess>, userId = newUser()) {
  const browser = await new Browser(edge.url).logIn(userId, access)
  const waypost = (await browser.connect({ features: [] })) as LoggedInWaypost
  const onAccess = vi.fn()
  waypost.on('access', onAccess)

  async function changeAccess(change: Partial<LoginAccess>): Promise<void> {
    Object.assign(browser.session as LoginAccess, change)
    await browser.backend.revoke(userId)
  }

  return { browser, waypost, onAccess, changeAccess }
}

/** Resolves once the user has been refused `acme/board`, and the client is in its waiting room. */
async function openRefusedPage(userId?: string) {
  const page = await openPage({ rooms: [] }, userId)
  expect(await codeOf(page.waypost.room('acme/board').ready)).toBe('not-allowed')
  await expect.poll(() => getWaitingRoom(page.waypost)?.state).toBe('online')

  return page
}

function getWaitingRoom(waypost: ReadyWaypost) {
  const rooms = [...peeringOf(waypost).connections]
  return rooms.find(({ name }) => name.startsWith('waypost/waiting/'))
}

describe('access that returns', () => {
  it('is announced to a user who was removed, and has no other socket', async () => {
    const { browser, waypost, onAccess, changeAccess } = await openPage({})
    const room = await waypost.room('acme/board').ready

    await changeAccess({ rooms: [] })
    await expect.poll(() => room.error?.code).toBe('not-allowed')
    await expect.poll(() => getWaitingRoom(waypost)?.state).toBe('online')

    // A new token that grants nothing more is no news.
    const requestsBefore = browser.requests.length
    await changeAccess({ claims: { role: 'guest' } })
    await expect.poll(() => waypost.claims).toEqual({ role: 'guest' })
    expect(onAccess).not.toHaveBeenCalled()
    expect(browser.requests).toHaveLength(requestsBefore + 1)

    await changeAccess({ rooms: ['acme/*'] })
    await expect.poll(() => onAccess).toHaveBeenCalledOnce()
    await expect.poll(() => waypost.status().online).toBe(false) // It no longer waits at the edge.
    await waypost.room('acme/board').ready
  })

  it('is announced for each of the rooms and documents that were refused', async () => {
    const { waypost, onAccess, changeAccess } = await openRefusedPage()
    expect(await codeOf(openDocument(waypost.room('acme/notes')).ready)).toBe('not-allowed')

    await changeAccess({ rooms: ['acme/board'] })
    await expect.poll(() => onAccess).toHaveBeenCalledOnce()

    await changeAccess({ rooms: ['acme/*'] })
    await expect.poll(() => onAccess).toHaveBeenCalledTimes(2)
    await expect.poll(() => getWaitingRoom(waypost)).toBeUndefined()
  })

  it('is announced when the user gains a right', async () => {
    const { waypost, onAccess, changeAccess } = await openPage({ rights: ['join'] })
    await waypost.room('acme/board').ready

    await changeAccess({ rights: ['join', 'send'] })
    await expect.poll(() => onAccess).toHaveBeenCalledOnce()
  })

  it('is not announced for other rooms, which could make the application retry forever', async () => {
    const { browser, waypost, onAccess } = await openRefusedPage()

    Object.assign(browser.session as LoginAccess, { rooms: ['a-new-name-in-each-grant'] })
    expect(await codeOf(waypost.room('acme/board').ready)).toBe('not-allowed')
    expect(onAccess).not.toHaveBeenCalled()
  })
})

it('asks the handler once if a second request is refused after the token was replaced', async () => {
  const { browser, waypost, changeAccess } = await openRefusedPage()
  const tokenReplaced = Promise.withResolvers<void>()
  const enrolmentSent = Promise.withResolvers<void>()
  const enrolmentStatuses: number[] = []

  // A revocation makes the client renew its lease and enrol again, both with the revoked token.
  const realFetch = fetch
  const spy = vi.spyOn(globalThis, 'fetch').mockImplementation(async (input, init) => {
    const response = await realFetch(input, init)

    if (response.url.includes('/v1/users/me')) {
      enrolmentSent.resolve()
      await tokenReplaced.promise
      enrolmentStatuses.push(response.status)
    } else if (response.url.includes('/lease')) {
      await enrolmentSent.promise
    }

    return response
  })
  onTestFinished(() => spy.mockRestore())

  const requestsBefore = browser.requests.length
  await changeAccess({ claims: { role: 'guest' } })
  await expect.poll(() => waypost.claims).toEqual({ role: 'guest' })
  tokenReplaced.resolve()

  await expect.poll(() => enrolmentStatuses).toEqual([403, 200])
  expect(browser.requests).toHaveLength(requestsBefore + 1)
})

describe('a waiting room', () => {
  it("is one object for all of a user's pages, which do not connect to each other", async () => {
    const first = await openRefusedPage()
    const second = await openRefusedPage(first.waypost.userId)
    expect(getWaitingRoom(second.waypost)?.members).toHaveLength(1)

    Object.assign(second.browser.session as LoginAccess, { rooms: ['acme/*'] })
    await first.changeAccess({ rooms: ['acme/*'] })
    for (const { waypost, onAccess } of [first, second]) {
      await expect.poll(() => onAccess).toHaveBeenCalledOnce()
      expect(peeringOf(waypost).links.all.size).toBe(0)
    }
  })

  it('does not appear on the dashboard, and neither does its user', async () => {
    const refused = await openRefusedPage()
    const { waypost } = await openPage({})
    await waypost.room('acme/visible').ready

    const readTopology = async () =>
      (await (await fetch(`${edge.url}/network/topology`)).json()) as Topology
    const listRooms = async () => (await readTopology()).rooms.map(({ name }) => name)
    await expect.poll(listRooms).toContain('acme/visible')

    expect(JSON.stringify(await readTopology())).not.toContain(refused.waypost.id)
  })

  it("is not entered for a room's document by a user without other documents", async () => {
    const { waypost } = await openPage({ documents: [], rights: ['join', 'send'] })
    const board = await openDocument(waypost.room('acme/own-board')).ready

    await expect.poll(() => board.state).toBe('online')
    expect(getWaitingRoom(waypost)).toBeUndefined()
  })

  it('is entered again at the next refusal if the edge has closed it', async () => {
    const { waypost } = await openRefusedPage()
    await getWaitingRoom(waypost)?.leave()
    await expect.poll(() => getWaitingRoom(waypost)).toBeUndefined()

    expect(await codeOf(waypost.room('acme/board').ready)).toBe('not-allowed')
    await expect.poll(() => getWaitingRoom(waypost)?.state).toBe('online')
  })

  type Page = Awaited<ReturnType<typeof openPage>>

  it.each<readonly [string, (page: Page) => Promise<unknown>]>([
    ['the client closes', ({ waypost }) => waypost.close()],
    ['the user signs out', ({ waypost }) => waypost.signOut()],
    ['the user loses the right to join', (page) => page.changeAccess({ rights: ['send'] })],
  ])('is left when %s', async (_, act) => {
    const page = await openRefusedPage()
    await act(page)

    await expect.poll(() => getWaitingRoom(page.waypost)).toBeUndefined()
    expect(page.waypost.status().online).toBe(false)
  })

  it('is left when the account is disabled, which closes the client', async () => {
    const { browser, waypost } = await openRefusedPage()
    const closing = closeErrorOf(waypost)

    browser.session = undefined
    await browser.backend.revoke(waypost.userId)

    expect(await closing).toMatchObject({ code: 'signed-out' })
    await expect.poll(() => getWaitingRoom(waypost)).toBeUndefined()
  })
})
