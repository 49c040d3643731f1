// Tests that a user stays bound to a key: verified users, the device's own user, and peers that try
// to appear without their user id.

import { beforeEach, describe, expect, it } from 'vitest'
import {
  errorCode,
  MINUTE,
  SECOND,
  startTeam,
  type Tab,
  type TabOptions,
  type Team,
} from '../../sim/clients/team.ts'

const EPHEMERAL = { identity: undefined }
const BOB = { userId: 'bob' }

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

const open = (userId: string, device?: string, options?: TabOptions) =>
  team.device(userId, device).open(options)
const find = (tab: Tab, userId: string) => tab.run((waypost) => team.sdk.findUser(waypost, userId))
const join = (tab: Tab) => tab.run((waypost) => waypost.room('lobby').ready)
const send = (tab: Tab, text: string, to: { userId: string }) =>
  tab.run((waypost) => waypost.channel('dm').send(text, { to }))

/** Whoever can issue Bob's tokens can do this, whether that is Bob or the edge's operator. */
const replaceBob = (version = 2) =>
  open('bob', `device ${version}`, { version, replace: { identity: true } })

async function verify(tab: Tab, userId: string): Promise<void> {
  const { safetyNumber } = await find(tab, userId)
  await tab.run((waypost) => team.sdk.verifyUser(waypost, userId, safetyNumber))
}

async function accept(tab: Tab, userId: string): Promise<void> {
  const { safetyNumber } = await find(tab, userId)
  await tab.run((waypost) => team.sdk.acceptKey(waypost, userId, safetyNumber))
}

async function inboxOf(tab: Tab): Promise<string[]> {
  const inbox: string[] = []
  await tab.run((waypost) =>
    waypost.channel('dm').on('message', (text, { from }) => {
      inbox.push(`${from.userId}: ${text}`)
    }),
  )

  return inbox
}

async function receiptsOf(tab: Tab): Promise<string[]> {
  const states: string[] = []
  await tab.run((waypost) => waypost.channel('dm').on('receipt', ({ state }) => states.push(state)))
  return states
}

/**
 * Gives this tab a false answer to every request of the directory that contains `query`. Returns a
 * function that ends this.
 */
function lie(tab: Tab, query: string, user: object | undefined): () => void {
  return intercept(tab, query, async () => ({ ok: true, json: async () => ({ user }) }) as Response)
}

function intercept(tab: Tab, query: string, answer: () => Promise<Response>): () => void {
  const edge = team.sdk.getEdges(team.sdk.getFeatureHost(tab.waypost, 'users')).configured[0]!
  const honestFetch = edge.fetch
  edge.fetch = (path, init) =>
    path.startsWith('v1/users') && path.includes(query) ? answer() : honestFetch(path, init)

  return () => {
    edge.fetch = honestFetch
  }
}

describe('after the key of a verified user has changed', () => {
  let ada: Tab
  beforeEach(async () => {
    ada = await open('ada')
    await open('bob')
    await verify(ada, 'bob')
  })

  it('refuses to send and to share, until the application accepts the key', async () => {
    const notes = await ada.run((waypost) => team.sdk.openPrivateDocument(waypost, 'notes').ready)
    const share = () => ada.run(() => notes.members.add(BOB, 'write'))
    const stolen = await inboxOf(await replaceBob())

    // Ada's lookup is still cached, so her first message is in the outbox before she finds out.
    expect(await errorCode(send(ada, 'first', BOB))).toBe('key-changed')
    expect(await errorCode(send(ada, 'second', BOB))).toBe('key-changed')
    expect(await errorCode(share())).toBe('key-changed')

    ada = await ada.reload()
    expect(await errorCode(send(ada, 'third', BOB))).toBe('key-changed')
    expect(await find(ada, 'bob')).toMatchObject({ verification: 'changed' })

    await accept(ada, 'bob')
    await send(ada, 'fourth', BOB)
    await team.advance(MINUTE)
    expect(stolen).toEqual(['ada: fourth'])
    expect(await find(ada, 'bob')).toMatchObject({ verification: 'unverified' })
  })

  it('reports mail that was queued offline as failed', async () => {
    const receipts = await receiptsOf(ada)
    ada.device.goOffline()
    expect(await errorCode(send(ada, 'queued', BOB))).toBe('timeout')
    const stolen = await inboxOf(await replaceBob())

    ada.device.goOnline()
    await team.advance(2 * MINUTE)
    expect({ receipts, stolen }).toEqual({ receipts: ['failed'], stolen: [] })
  })

  it('holds mail from the new key across a reload, and lets other mail pass', async () => {
    const bob = await replaceBob()
    const texts = Array.from({ length: 70 }, (_, index) => `${index}`)
    const to = { userId: 'ada' }
    await bob.run((waypost) =>
      Promise.all(
        texts.map((text) => waypost.channel('dm').send(text, { to, timeoutMs: 4 * MINUTE })),
      ),
    )

    ada = await ada.reload()
    const inbox = await inboxOf(ada)
    await send(await open('carol'), 'hello', to)
    await team.advance(10 * MINUTE)
    expect(inbox).toEqual(['carol: hello'])

    await verify(ada, 'bob')
    await team.advance(SECOND)
    expect(inbox.slice(1)).toEqual(texts.map((text) => `bob: ${text}`))
  })

  it('keeps the new key out of a room in every tab, until one tab accepts it', async () => {
    const otherTab = await open('ada')
    const bob = await replaceBob()
    const [room, bobsRoom] = [await join(otherTab), await join(bob)]
    const inbox = await inboxOf(otherTab)
    await team.advance(10 * SECOND)

    expect(room.peers).toEqual([])
    expect(room.unapproved).toMatchObject([{ id: bob.waypost.id, userId: 'bob' }])
    expect(await find(ada, 'bob')).toMatchObject({ verification: 'changed' })

    for (const to of [BOB, bob.waypost.id]) {
      const calls = [
        () => room.channel('dm').send('secret', { to }),
        () => room.channel('dm').send('secret', { to, reliable: false }),
        () => room.channel('dm').request('secret', { to }),
        () => otherTab.waypost.channel('dm').request('secret', { to }),
        () => otherTab.waypost.channel('dm').sendFile(new Blob(['secret']), { to }),
      ]

      for (const call of calls) {
        expect(await errorCode(otherTab.run(call))).toBe('key-changed')
      }
    }

    const to = ada.waypost.id
    await errorCode(bob.run((waypost) => waypost.channel('dm').request('I am Bob', { to })))
    expect(inbox).toEqual([])

    await accept(ada, 'bob')
    await team.until(() => room.peers[0]?.userId === 'bob')
    expect(room.unapproved).toEqual([])
    await bob.run(() => bobsRoom.channel('dm').send('hello', { to }))
  })

  it('tells the application when the new key enters and leaves a room', async () => {
    const room = await join(ada)
    const counts: number[] = []
    await ada.run(() => room.on('unapproved', () => counts.push(room.unapproved.length)))

    const bob = await replaceBob()
    const bobsRoom = await join(bob)
    await team.advance(10 * SECOND)
    await bob.run(() => bobsRoom.close())
    await team.advance(10 * SECOND)

    expect(counts).toEqual([1, 0])
  })

  it("gives the new key none of Ada's broadcasts in a room that uses a room key", async () => {
    const tabs = [ada]
    for (let index = 0; index < 11; index++) {
      tabs.push(await open(`user${index}`, 'laptop', EPHEMERAL))
    }

    tabs.push(await replaceBob())

    const heard = tabs.map((): unknown[] => [])
    const channels: { send(text: string): Promise<unknown> }[] = []

    for (const [index, tab] of tabs.entries()) {
      const room = await join(tab)
      const channel = await tab.run(() => room.channel('chat'))
      await tab.run(() => channel.on('message', (text) => void heard[index]?.push(text)))
      channels.push(channel)
    }

    const [adas, colleagues] = channels
    for (const round of [1, 2]) {
      await tabs[1]?.run(() => colleagues?.send(`colleague ${round}`))
      await team.advance(5 * SECOND)
      await ada.run(() => adas?.send(`ada ${round}`))
      await team.advance(5 * SECOND)
    }

    expect(heard[0]).toEqual(['colleague 1', 'colleague 2'])
    expect(heard[2]).toEqual(['colleague 1', 'ada 1', 'colleague 2', 'ada 2'])
    expect(heard.at(-1)).toEqual(['colleague 1', 'colleague 2'])
  })

  it('dismisses a false key when the former one is verified again', async () => {
    const eve = await open('eve')
    const stopLying = lie(ada, 'userId=bob', { ...BOB, id: eve.waypost.id, previousIds: [] })
    await team.advance(2 * MINUTE)
    const { verifiedSafetyNumber = '' } = await find(ada, 'bob')
    expect(await errorCode(send(ada, 'hello', BOB))).toBe('key-changed')

    stopLying()
    await ada.run((waypost) => team.sdk.verifyUser(waypost, 'bob', verifiedSafetyNumber))
    expect(await errorCode(send(ada, 'hello', BOB))).toBe('none')
  })

  it('does not verify or accept a key whose safety number was not the one compared', async () => {
    await replaceBob()
    await team.advance(2 * MINUTE)
    const { safetyNumber } = await find(ada, 'bob')

    await replaceBob(3)
    await team.advance(2 * MINUTE)

    for (const approve of [team.sdk.verifyUser, team.sdk.acceptKey]) {
      const approving = ada.run((waypost) => approve(waypost, 'bob', safetyNumber))
      expect(await errorCode(approving)).toBe('key-changed')
    }
  })
})

describe('mail from a key that was replaced while the recipient was offline', () => {
  /**
   * Has this tab write to Ada, but holds its request back. Puts are anonymous, so the returned
   * function can make it from any other tab, as a thief with the old key would.
   */
  async function prepareTheft(tab: Tab, text: string): Promise<(from: Tab) => Promise<void>> {
    const edgeOf = ({ waypost }: Tab) =>
      team.sdk.getEdges(team.sdk.getFeatureHost(waypost, 'mail')).configured[0]!
    const edge = edgeOf(tab)
    const honestFetch = edge.fetch
    const puts: Parameters<typeof honestFetch>[] = []
    edge.fetch = (path, init) => {
      if (!path.includes('/messages')) {
        return honestFetch(path, init)
      }

      puts.push([path, init])
      return new Promise(() => {})
    }

    await errorCode(send(tab, text, { userId: 'ada' }))

    return async (from) => {
      const [path = '', init] = puts[0] ?? []
      const { method, body, headers } = init ?? {}
      const put = { method, body, headers } as NonNullable<typeof init>
      expect((await from.run(() => edgeOf(from).fetch(path, put))).status).toBe(201)
    }
  }

  async function missReplacement(ada: Tab, bob: Tab): Promise<void> {
    await team.advance(10 * SECOND)
    ada.device.goOffline()
    await send(bob, 'before', { userId: 'ada' })
    const steal = await prepareTheft(bob, 'after')

    await steal(await replaceBob())
    await team.advance(2 * MINUTE)
  }

  it.each(['unknown', 'unverified', 'verified'])(
    'arrives only if it was stored before that, from a user who is %s',
    async (state) => {
      const [ada, bob] = [await open('ada'), await open('bob')]
      if (state !== 'unknown') {
        await (state === 'verified' ? verify(ada, 'bob') : find(ada, 'bob'))
      }

      const inbox = await inboxOf(ada)
      await missReplacement(ada, bob)

      ada.device.goOnline()
      await team.advance(5 * MINUTE)
      expect(inbox).toEqual(['bob: before'])
    },
  )

  it.each(['bob', 'ada'])("is not taken for %s's on the edge's word alone", async (userId) => {
    const [ada, bob, eve] = [await open('ada'), await open('bob'), await open('eve')]
    await verify(ada, 'bob')
    const inbox = await inboxOf(ada)
    const id = userId === 'bob' ? bob.waypost.id : ada.waypost.id
    const previousIds = [eve.waypost.id]
    for (const user of [
      { userId, id, previousIds },
      { userId, id: 'x'.repeat(id.length), previousIds },
    ]) {
      const stopLying = claimReplacement(ada, eve.waypost.id, user)
      await send(eve, 'forged', { userId: 'ada' })
      await team.advance(5 * MINUTE)
      stopLying()
    }

    expect(inbox).toEqual([])
  })

  it('is refused once the application has verified the next key', async () => {
    const [ada, bob] = [await open('ada'), await open('bob')]
    await verify(ada, 'bob')
    const inbox = await inboxOf(ada)
    await team.advance(10 * SECOND)
    const steal = await prepareTheft(bob, 'backdated')
    const renewed = await replaceBob()
    await team.advance(2 * MINUTE)
    await verify(ada, 'bob')

    const previousIds = [bob.waypost.id]
    claimReplacement(ada, bob.waypost.id, { ...BOB, id: renewed.waypost.id, previousIds })
    await steal(renewed)
    await team.advance(5 * MINUTE)
    expect(inbox).toEqual([])
  })

  /** The edge says that the key was replaced only after all of its mail had been stored. */
  function claimReplacement(tab: Tab, key: string, user: object): () => void {
    const answer = { user, replacedAtMs: Number.MAX_SAFE_INTEGER }
    return intercept(tab, key, async () => ({ ok: true, json: async () => answer }) as Response)
  }
})

it("does not take a stranger for the device's own user", async () => {
  const ada = await open('ada')
  const eve = await open('eve')
  const [inbox, stolen] = [await inboxOf(ada), await inboxOf(eve)]
  const forged = { userId: 'ada', id: eve.waypost.id, previousIds: [] }
  lie(ada, eve.waypost.id, forged)
  lie(ada, 'userId=ada', forged)

  await send(eve, 'a note to myself', { userId: 'ada' })
  await errorCode(send(ada, 'my secret', { userId: 'ada' }))
  await team.advance(5 * MINUTE)
  expect({ inbox, stolen }).toEqual({ inbox: [], stolen: [] })
})

it("closes instead of letting the edge rename the device's own user", async () => {
  await (await open('ada')).close()
  const device = team.device('ada')
  device.goOffline()
  const ada = await device.open()
  lie(ada, 'users/me', { userId: 'somebody', id: ada.waypost.id, previousIds: [] })

  device.goOnline()
  expect(await ada.closeCode()).toBe('identity-conflict')
  expect(ada.waypost.userId).toBe('ada')
})

it('shows the user id of a known user who joins a room without an identity', async () => {
  const ada = await open('ada')
  const inbox = await inboxOf(ada)
  await send(await open('bob'), 'this pins my key', { userId: 'ada' })
  await team.until(() => inbox.length === 1)

  const room = await join(ada)
  await join(await open('bob', 'laptop', EPHEMERAL))
  await team.advance(10 * SECOND)
  expect(room.peers.map(({ userId }) => userId)).toEqual(['bob'])
})

it('refuses mail from a key that the directory does not know, but not from a guest', async () => {
  const ada = await open('ada')
  const inbox = await inboxOf(ada)
  const bob = await open('bob')
  const receipts = await receiptsOf(bob)
  lie(ada, bob.waypost.id, undefined) // This is the honest answer if Bob's client never enrols.
  await send(bob, 'I am Carol', { userId: 'ada' })

  const guest = await open('guest', 'laptop', { token: () => team.token({}) })
  await send(guest, 'hello', { userId: 'ada' })
  await team.advance(5 * MINUTE)
  expect(inbox).toEqual(['undefined: hello'])
  expect(receipts.at(-1)).toBe('failed')
})

it('holds mail for as long as the directory fails, and then names its sender', async () => {
  const ada = await open('ada')
  const inbox = await inboxOf(ada)
  const bob = await open('bob')
  const repair = intercept(ada, 'peer=', () => Promise.reject(new Error('down')))

  await send(bob, 'hello', { userId: 'ada' })
  await team.advance(30 * MINUTE)
  expect(inbox).toEqual([])

  repair()
  await team.advance(MINUTE)
  expect(inbox).toEqual(['bob: hello'])
})

it("does not move queued mail to a user who claims the recipient's key as a former one", async () => {
  const [ada, bob, eve] = [await open('ada'), await open('bob'), await open('eve')]
  const [inbox, stolen] = [await inboxOf(bob), await inboxOf(eve)]
  lie(ada, 'userId=eve', { userId: 'eve', id: eve.waypost.id, previousIds: [bob.waypost.id] })
  await find(ada, 'eve')
  await find(ada, 'bob')

  ada.device.goOffline()
  await errorCode(send(ada, 'for Bob', BOB))
  await errorCode(send(ada, 'for Eve', { userId: 'eve' }))
  ada.device.goOnline()
  await team.advance(2 * MINUTE)
  expect({ inbox, stolen }).toEqual({ inbox: ['ada: for Bob'], stolen: ['ada: for Eve'] })
})
