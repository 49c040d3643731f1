// Tests users whose rooms do not fit into one token, with a real edge.

import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { openFeed } from '../../../../client/features/documents/feeds/index.ts'
import { openDocument, openPrivateDocument } from '../../../../client/features/documents/index.ts'
import type { LoginAccess } from '../../../../client/features/server/index.ts'
import type { LoggedInWaypost } from '../../../../client/index.ts'
import { SCOPES_PER_REQUEST_MAX } from '../../../../protocol/core/access/login.ts'
import { codeOf } from '../../../support/clients/clients.ts'
import { TOKEN_SECRET } from '../../../support/clients/tokens.ts'
import { newUser } from '../../../support/clients/users.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { Browser } from './login-app.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET } })
})
afterAll(() => edge.stop())

const newRooms = (length: number) => Array.from({ length }, () => `doc/${crypto.randomUUID()}`)

async function openPage(access: Partial<LoginAccess>) {
  const browser = await new Browser(edge.url).logIn(newUser(), access)
  const waypost = (await browser.connect({ features: [] })) as LoggedInWaypost

  return { browser, waypost, session: browser.session as LoginAccess }
}

/** Resolves to the name of the current key of a room's document, as another user gets it. */
async function readGeneration(room: string): Promise<string> {
  const { waypost } = await openPage({ rooms: [room] })
  const fetching = vi.spyOn(globalThis, 'fetch')
  await openDocument(waypost.room(room)).ready

  const [url, init] = fetching.mock.calls.find(([url]) => `${url}`.includes('/document?')) ?? []
  fetching.mockRestore()
  return (await (await fetch(url as URL, init)).json()).generation
}

const AS_LIST = (names: readonly string[]) => names
const AS_FUNCTION = (names: readonly string[]) => async (wanted: string[]) =>
  wanted.filter((name) => names.includes(name))

describe.each([
  ['lists of 10,000', AS_LIST],
  ['functions', AS_FUNCTION],
])('with %s', (_, toList) => {
  it('a user has exactly the granted role in each of 100 open rooms', async () => {
    const rooms = newRooms(10_000)
    const readOnly = rooms.filter((_, index) => index % 3 === 1)
    const moderates = rooms.filter((_, index) => index % 3 === 2)
    const { waypost } = await openPage({
      rooms: toList(rooms),
      readOnly: toList(readOnly),
      moderates: toList(moderates),
    })

    const opened = rooms.slice(-100)
    const feeds = await Promise.all(opened.map((room) => openFeed(waypost.room(room), 'a').ready))

    expect(feeds.map(({ canPost, canModerate }) => [canPost, canModerate])).toEqual(
      opened.map((room) => [!readOnly.includes(room), moderates.includes(room)]),
    )
  })

  it('a room that is not granted is refused', async () => {
    const { waypost } = await openPage({ rooms: toList(newRooms(10_000)) })
    expect(await codeOf(waypost.room('doc/secret').ready)).toBe('not-allowed')
  })

  it('`revoke({ keep })` changes only the keys that the user has lost', async () => {
    const rooms = newRooms(10_000)
    const [lost = '', demoted = '', kept = ''] = rooms
    const { browser, waypost, session } = await openPage({ rooms: toList(rooms) })
    await Promise.all([lost, demoted, kept].map((room) => openDocument(waypost.room(room)).ready))
    await waypost.close()

    const readAll = async () => [
      await readGeneration(lost),
      await readGeneration(demoted),
      await readGeneration(kept),
    ]
    const before = await readAll()
    const keep = { ...session, rooms: toList(rooms.slice(1)), readOnly: toList([demoted]) }
    await browser.backend.revoke(session.userId, { keep })

    const after = await readAll()
    expect(after.map((generation, at) => generation === before[at])).toEqual([false, false, true])
  })
})

it('closes only the lost one of 100 open rooms after a revocation, in a few requests', async () => {
  const names = newRooms(100)
  const { browser, waypost, session } = await openPage({ rooms: names })
  const [lost, ...kept] = await Promise.all(names.map((name) => waypost.room(name).ready))

  Object.assign(session, { rooms: names.slice(1), claims: { isRenewed: true } })
  await browser.backend.revoke(session.userId, { keep: session })

  await expect.poll(() => lost?.error?.code).toBe('not-allowed')
  await expect.poll(() => kept.filter(({ self }) => self.claims?.isRenewed).length).toBe(99)
  expect(browser.requests.length).toBeLessThan(30)
})

it('emits `access` when a function grants a room that it has refused', async () => {
  const granted: string[] = []
  const { browser, waypost, session } = await openPage({ rooms: AS_FUNCTION(granted) })
  const onAccess = vi.fn()
  waypost.on('access', onAccess)
  await codeOf(waypost.room('board').ready)
  await expect.poll(() => waypost.state).toBe('online') // It is in its waiting room.

  granted.push('board')
  await browser.backend.revoke(session.userId)

  await expect.poll(() => onAccess.mock.calls.length).toBe(1)
})

it("names a page's first rooms in its first request", async () => {
  const rooms = newRooms(100)
  const browser = await new Browser(edge.url).logIn(newUser(), { rooms })

  await browser.createClient({ features: [] }).room(rooms[99] as string).ready

  expect(browser.requests.filter(({ scopes }) => scopes?.length)).toEqual([browser.requests[0]])
})

it('keeps its rooms when its list outgrows the token', async () => {
  const { browser, waypost, session } = await openPage({ rooms: ['board'] })
  const room = await waypost.room('board').ready

  Object.assign(session, { rooms: ['board', ...newRooms(100)], claims: { isRenewed: true } })
  await browser.backend.revoke(session.userId, { keep: session })

  await expect.poll(() => room.self.claims?.isRenewed).toBe(true)
})

it.each([
  ['too many scopes', newRooms(SCOPES_PER_REQUEST_MAX + 1)],
  ['a scope that is no name', ['']],
])("refuses a request with %s before the application's function sees it", async (_, scopes) => {
  const browser = await new Browser(edge.url).logIn(newUser(), { rooms: (wanted) => wanted })
  expect(await browser.ask({ action: 'connect', scopes })).toMatchObject({ status: 400 })
})

it('waits when the handler says that it asks too often', async () => {
  const { browser, waypost } = await openPage({ knownUsers: () => true })
  const plan = await openPrivateDocument(waypost, 'plan').ready
  while ((await browser.ask({ action: 'add-user' })).status !== 429) {}

  await Promise.all([1, 2, 3].map(() => plan.members.add({ userId: newUser() }, 'write')))

  expect(plan.members.list()).toHaveLength(4)
})
