// Tests what an active user meets at the edge's limits: the client keeps to the rates, nobody pays
// for what others do, and a limit that is reached has a name and passes.

import { describe, expect, it } from 'vitest'
import type { Room } from '../../../client/index.ts'
import type { AccountState } from '../../../protocol/core/edge/allowance/account.ts'
import { OBJECTS_PER_LOGIN_MAX } from '../../../protocol/features/users/limits.ts'
import { CONNECTIONS_OF_PEER_MAX } from '../../../protocol/rooms/server/limits.ts'
import { openFeedCopy } from '../../contract/documents/feed-copy.ts'
import { openCopy } from '../../sim/clients/document-copy.ts'
import { MINUTE, SECOND, startTeam, type Tab, type Team } from '../../sim/clients/team.ts'

const range = (length: number) => Array.from({ length }, (_, index) => index)

/** Returns the rows that each user has been charged for their own writes, lowest first. */
function listOwnRows(team: Team): number[] {
  const accounts = [...team.edge.objects.values()].flatMap(({ storage }) => [
    ...storage.kv.list({ prefix: 'account/' }),
  ]) as [string, AccountState][]

  const own = accounts.filter(([key]) => !key.endsWith('/automatic'))
  return own.map(([, { used }]) => used.rows).sort((a, b) => a - b)
}

/** Listening to the state keeps a handle from logging its errors. */
async function join(tab: Tab, name = 'team'): Promise<Room> {
  const room = await tab.run((waypost) => waypost.room(name))
  room.on('state', () => {})
  return room
}

describe('the rates', () => {
  it("let a board's 3,000 badges load without a reconnect, and hold up no post", async () => {
    const team = await startTeam()
    const tab = await team.device('ada').open()
    const { document } = await openCopy(tab, 'board')
    const chat = await openFeedCopy(tab, { document })
    const states: string[] = []
    await team.until(() => document.state === 'online')
    document.on('state', (state) => states.push(state))

    const badges = await tab.run(() =>
      range(3_000).map((card) => team.sdk.openFeed(document, `card:${card}`, { pageSize: 0 })),
    )
    await team.advance(SECOND)
    await tab.run(() => chat.feed.post('Hello'), 2 * SECOND)
    await team.until(() => badges.every(({ state }) => state === 'online'))

    expect(states).toEqual([])
  })

  it('let 150 users be added to a document at once', async () => {
    const team = await startTeam()
    const userIds = range(150).map((index) => `user-${index}`)
    for (const userId of userIds) {
      const tab = await team.device(userId).open({ features: [] })
      await team.advance(SECOND)
      await tab.close()
    }

    const tab = await team.device('ada').open()
    const { members } = (await openCopy(tab, 'plan')).document
    const addAll = () => Promise.all(userIds.map((userId) => members.add({ userId }, 'write')))
    await tab.run(addAll, 10 * MINUTE)

    expect(members.list()).toHaveLength(151)
  })
})

describe("a user's own allowance", () => {
  it('is not charged for opening a document, although the list of documents changes', async () => {
    const team = await startTeam()
    const [ada, bob] = [await team.device('ada').open(), await team.device('bob').open()]
    await ada.run((waypost) => team.sdk.watchDocuments(waypost, () => {}))
    await team.advance(SECOND)

    const urls: string[] = []
    for (const index of range(30)) {
      const plan = await openCopy(bob, `plan ${index}`)
      await plan.run(({ members }) => members.add({ userId: 'ada' }, 'read'))
      urls.push(plan.document.url)
    }

    await team.advance(MINUTE)
    await bob.close()
    const rowsBefore = listOwnRows(team)

    for (const url of urls) {
      await (await openCopy(ada, url)).run((document) => document.sync().then(document.close))
      await team.advance(MINUTE)
    }

    expect(listOwnRows(team)).toEqual(rowsBefore)
  })

  it("is not charged for the receipts of others' mail", async () => {
    const team = await startTeam()
    const ada = await team.device('ada').open()
    await ada.run((waypost) => waypost.channel('dm').on('message', () => {}))
    const eve = await team.device('eve').open()
    const receipts: string[] = []
    await eve.run((waypost) => waypost.channel('dm').on('receipt', (it) => receipts.push(it.state)))
    await team.advance(MINUTE)

    const readAdasRows = () => listOwnRows(team)[0]
    const rowsBefore = readAdasRows()
    for (const _ of range(20)) {
      await eve.run((waypost) => waypost.channel('dm').send('Hi', { to: { userId: 'ada' } }))
      await team.advance(10 * SECOND)
    }

    expect(receipts.filter((state) => state === 'handled')).toHaveLength(20)
    expect(readAdasRows()).toBe(rowsBefore)
  })
})

describe('a full room', () => {
  it('names its limit, and admits the waiting tab once another has left', async () => {
    const team = await startTeam({ vars: { ROOM_PEERS_MAX: 2 } })
    const first = await team.device('ada').open()
    await join(first)
    await join(await team.device('bob').open())
    await team.advance(SECOND)

    const room = await join(await team.device('cy').open())
    await team.advance(10 * MINUTE)
    expect(room.error?.code).toBe('room-full')
    expect(room.error?.hint).toContain('ROOM_PEERS_MAX')

    await first.close()
    await team.until(() => room.state === 'online', 2 * MINUTE)
    expect(room.error).toBeUndefined()
  })

  it('tells a user with too many tabs to close one', async () => {
    const team = await startTeam()
    const rooms: Room[] = []
    for (const _ of range(CONNECTIONS_OF_PEER_MAX + 1)) {
      rooms.push(await join(await team.device('ada').open({ features: [] })))
      await team.advance(SECOND)
    }

    expect(rooms.at(-1)?.error?.hint).toMatch(/^Close one/)
  })

  it('has a document that admits 24 more tabs, and makes further ones wait', async () => {
    const team = await startTeam({ vars: { ROOM_PEERS_MAX: 1 } })
    const openInNewTab = async (index: number) => {
      const tab = await team.device(`user-${index}`).open({ features: [] })
      const room = await tab.run((waypost) => waypost.room('team', { password: 'secret' }))
      const feed = await tab.run(() => team.sdk.openFeed(room, 'chat'))
      room.on('state', () => {})
      feed.on('state', () => {})
      await team.advance(SECOND)

      return { tab, feed }
    }

    const admitted: { tab: Tab }[] = []
    for (const index of range(25)) {
      admitted.push(await openInNewTab(index))
    }
    const { feed } = await openInNewTab(25)
    expect(feed.error?.code).toBe('room-full')

    await admitted[0]?.tab.close()
    await team.until(() => feed.state === 'online')
  })
})

describe('a login with too many rooms open', () => {
  async function openTooMany() {
    const team = await startTeam()
    const access = { loggedInAt: new Date(1_000) }
    const laptop = await team.device('ada').open({ access, features: [] })

    const rooms: Room[] = []
    for (const index of range(OBJECTS_PER_LOGIN_MAX + 1)) {
      rooms.push(await join(laptop, `room ${index}`))
      await team.advance(SECOND / 10)
    }

    await team.advance(SECOND)
    return { team, laptop, rooms, last: rooms.at(-1) as Room }
  }

  it('is told to close some, which lets the last one in', async () => {
    const { team, laptop, rooms, last } = await openTooMany()
    await team.until(() => last.error !== undefined)
    expect(last.error).toMatchObject({ code: 'quota', hint: 'Close some of them, in any tab' })

    await laptop.run(() => Promise.all(rooms.slice(0, 200).map((room) => room.close())))
    await team.advance(2 * MINUTE)
    expect(last.state).toBe('online')
  })

  it('tries the last one only about once a minute', async () => {
    const { team, laptop } = await openTooMany()
    await team.advance(5 * MINUTE)
    let attempts = 0
    laptop.page.intercept = (request, forward) => {
      attempts += Number(request.url.includes(`/rooms/room%20${OBJECTS_PER_LOGIN_MAX}`))
      return forward()
    }

    await team.advance(3 * MINUTE)

    expect(attempts).toBeGreaterThan(0)
    expect(attempts).toBeLessThan(6)
  })

  it("does not keep the user's other devices out", async () => {
    const { team } = await openTooMany()
    const phone = await team
      .device('ada', 'phone')
      .open({ access: { loggedInAt: new Date(2_000) } })
    const room = await join(phone)
    const states: string[] = []
    room.on('state', (state) => states.push(state))

    await team.advance(10 * SECOND)
    expect(states).toEqual(['online'])
  })
})
