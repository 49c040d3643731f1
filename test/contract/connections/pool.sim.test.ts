// Tests which of a browser's partners get its twenty direct links.

import { afterEach, beforeAll, beforeEach, expect, it } from 'vitest'
import type * as Connections from '../../../client/connections.ts'
import { LinkScene } from '../../sim/clients/link-scene.ts'

type Scene = LinkScene<typeof Connections>
type Member = Awaited<ReturnType<Scene['join']>>

/** A link is idle after a minute. */
const UNTIL_IDLE_MS = 70_000

let newScene: () => Scene
let scene: Scene

beforeAll(async () => {
  newScene = await LinkScene.compile('client/connections.ts')
})
beforeEach(() => {
  scene = newScene()
})
afterEach(() => expect(scene.problems).toEqual([]))

async function join(): Promise<Member> {
  const member = await scene.join(await scene.connect({ features: [] }))
  await scene.run(member, () => member.room.channel('chat').on('message', () => {}))
  return member
}

function send(from: Member, to: Member, { reliable = true } = {}) {
  const options = { to: to.waypost.id, reliable }
  return scene.run(from, () => from.room.channel('chat').send('hello', options))
}

function hold(from: Member, to: Member) {
  return scene.run(from, () => scene.product.hold(from.waypost, to.waypost.id))
}

/** Waits long enough for a peer that has lost its link to ask for another one. */
async function expectDirectLinks(member: Member, partners: readonly Member[]) {
  await scene.wait(10_000)

  const direct = (await scene.linksOf(member)).filter(({ via }) => via === 'direct')
  const expected = partners.map(({ waypost }) => waypost.id)
  expect(direct.map(({ peer }) => peer).sort()).toEqual(expected.sort())
}

/** In a large room, Ada writes to twenty partners in turn, but not to the newcomer. */
async function useAllLinks() {
  const partners: Member[] = []
  while (partners.length < 20) {
    partners.push(await join())
  }

  const newcomer = await join()
  const ada = await join()
  await scene.wait(5_000)

  for (const partner of partners) {
    await send(ada, partner)
  }

  await expectDirectLinks(ada, partners)
  return { ada, partners, newcomer }
}

it('gives a new partner the link that has been idle the longest, and no other', async () => {
  const { ada, partners, newcomer } = await useAllLinks()
  await scene.wait(UNTIL_IDLE_MS)

  await send(ada, newcomer)
  await expectDirectLinks(ada, [...partners.slice(1), newcomer])

  await scene.wait(UNTIL_IDLE_MS)
  await expectDirectLinks(ada, [...partners.slice(1), newcomer])

  // The partner that gave way gets a link again when it has something to say.
  await send(partners[0]!, ada)
  await expectDirectLinks(ada, [...partners.toSpliced(1, 1), newcomer])
})

it('relays a further partner while all links are in use, and connects it later', async () => {
  const { ada, partners, newcomer } = await useAllLinks()

  await send(newcomer, ada)
  await expectDirectLinks(ada, partners)

  await scene.wait(UNTIL_IDLE_MS)
  await send(newcomer, ada)
  await expectDirectLinks(ada, [...partners.slice(1), newcomer])
})

it('keeps a link that has been sending one message for minutes', async () => {
  const { ada, partners, newcomer } = await useAllLinks()
  const [bob, ...others] = partners as [Member, ...Member[]]
  ada.page.directUplink.bytesPerSecond = 60_000

  await scene.run(ada, () => {
    const options = { to: bob.waypost.id, priority: 'low', timeoutMs: 300_000 } as const
    void ada.room.channel('chat').send(new Uint8Array(8_000_000), options)
  })
  await scene.wait(5_000)
  for (const partner of others) {
    await send(partner, ada)
  }

  await scene.wait(UNTIL_IDLE_MS)
  await send(ada, newcomer)
  await expectDirectLinks(ada, [bob, ...others.slice(1), newcomer])
})

it('keeps a link that has an open stream, or on which messages only arrive', async () => {
  const { ada, partners, newcomer } = await useAllLinks()
  const [bob, cy, dan] = partners as [Member, Member, Member]
  await scene.run(bob, () => bob.room.channel('data').on('stream', () => {}))
  await scene.run(ada, () => ada.room.channel('data').open({ to: bob.waypost.id }))
  await scene.wait(5_000)

  // Those three links are now the oldest.
  for (const partner of partners.slice(3)) {
    await send(ada, partner)
  }

  await scene.wait(UNTIL_IDLE_MS)
  await send(cy, ada)
  await send(dan, ada, { reliable: false })
  await scene.wait(1_000)

  await send(ada, newcomer)
  await expectDirectLinks(ada, [...partners.toSpliced(3, 1), newcomer])
})

it('frees a link although the room is busy with broadcasts and presence', async () => {
  const { ada, partners, newcomer } = await useAllLinks()
  await scene.wait(UNTIL_IDLE_MS)
  await scene.run(ada, () => ada.room.updatePresence({ mood: 'busy' }))
  await scene.run(ada, () => ada.room.channel('chat').send('hello, all'))
  await scene.wait(5_000)

  await send(ada, newcomer)
  await expectDirectLinks(ada, [...partners.slice(1), newcomer])
})

it('keeps a held link however idle it is, until it is released', async () => {
  const { ada, partners, newcomer } = await useAllLinks()
  const held: Connections.HeldLink[] = []
  for (const partner of partners) {
    held.push(await hold(ada, partner))
  }

  await scene.wait(UNTIL_IDLE_MS)
  await send(ada, newcomer)
  await expectDirectLinks(ada, partners)

  await scene.run(ada, () => held[7]!.release())
  const link = await hold(ada, newcomer)
  await expectDirectLinks(ada, [...partners.toSpliced(7, 1), newcomer])
  expect(link.state).toBe('up')
})

it('reconnects a held link after its path has failed', async () => {
  const [ada, bob] = await scene.pair()
  const link = await hold(ada, bob)

  ada.page.directCutUntilMs.set(bob.page, scene.world.nowMs + 30_000)
  bob.page.directCutUntilMs.set(ada.page, scene.world.nowMs + 30_000)
  await scene.wait(25_000)
  expect(link.state).toBe('connecting')

  await scene.wait(60_000)
  expect(link.state).toBe('up')
})
