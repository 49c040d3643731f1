// Tests when links end, what survives their end, and what they cost while they are idle.

import { afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import type { ByteStream, ReadyRoom, ReadyWaypost } from '../../../../client/index.ts'
import { DEPARTED_GRACE_MS } from '../../../../protocol/core/link/limits.ts'
import { CONNECTIONS_MAX } from '../../../../protocol/core/webrtc/negotiation/limits.ts'
import { LinkScene } from '../link-scene.ts'
import { createdPeerConnections, openPeerConnections } from '../platform/webrtc.ts'

const AFTER_GRACE_MS = DEPARTED_GRACE_MS + 2_000
/** Long enough for a peer to be removed from its room, and for the links to it to end. */
const ABSENCE_MS = 120_000

let newScene: () => LinkScene
let scene: LinkScene

beforeAll(async () => {
  newScene = await LinkScene.compile()
})
beforeEach(() => {
  scene = newScene()
})
afterEach(() => expect(scene.problems).toEqual([]))

function nextStream(owner: ReadyRoom | ReadyWaypost): Promise<ByteStream> {
  return new Promise((resolve) => owner.channel('data').on('stream', resolve))
}

describe('a link', () => {
  it.each(['closes', 'crashes'])('does not dial a visitor who %s', async (how) => {
    const [ada, bob] = await scene.pair()
    const created = createdPeerConnections(ada.page)

    if (how === 'closes') {
      await scene.run(bob, () => bob.waypost.close())
    } else {
      scene.crash(bob)
    }

    await scene.wait(400_000)

    expect(createdPeerConnections(ada.page) - created).toBe(0)
    expect(await scene.linksOf(ada)).toEqual([])
  })

  it('ends after its last room, and makes way for new peers until then', async () => {
    const ada = await scene.connect()
    const vias = new Set<unknown>()

    for (let meeting = 0; meeting < CONNECTIONS_MAX + 3; meeting++) {
      const host = await scene.join(ada, `meeting ${meeting}`)
      const guest = await scene.join(await scene.connect(), `meeting ${meeting}`)
      await scene.until(() => host.room.peers[0]?.via === 'direct', 2_000)
      vias.add(host.room.peers[0]?.via)
      await scene.run(guest, () => guest.room.close())
      await scene.run(host, () => host.room.close())
    }

    expect.soft([...vias]).toEqual(['direct'])
    expect.soft(openPeerConnections(ada.page).length).toBe(CONNECTIONS_MAX)

    await scene.wait(AFTER_GRACE_MS)
    expect(openPeerConnections(ada.page).length).toBe(0)
    expect(await scene.linksOf(ada)).toEqual([])
  })

  it('outlives its last room for as long as a stream is open', async () => {
    const [ada, bob] = await scene.pair()
    const to = bob.waypost.id
    const ours = await scene.run(ada, () => ada.waypost.channel('data').open({ to }))
    const theirs = await scene.run(bob, () => nextStream(bob.waypost))

    await scene.run(bob, () => bob.room.close())
    await scene.wait(3 * AFTER_GRACE_MS)
    await scene.run(ada, () => ours.writable.close())
    await scene.run(bob, () => theirs.writable.close())
    await scene.run(ada, () => ours.readable.getReader().read())
    await scene.run(bob, () => theirs.readable.getReader().read())

    await scene.wait(AFTER_GRACE_MS)
    expect([await scene.linksOf(ada), await scene.linksOf(bob)]).toEqual([[], []])
  })

  it('tells a peer that returns after its end that their streams are lost', async () => {
    const [ada, bob] = await scene.pair()
    const open = () => bob.room.channel('data').open({ to: ada.waypost.id })
    await scene.run(ada, () => ada.room.channel('data').on('stream', () => {}))
    const stream = await scene.run(bob, open)
    await scene.wait(1_000)

    scene.faults.inject('offline', bob.page, ABSENCE_MS)
    await scene.wait(ABSENCE_MS)
    expect(await scene.linksOf(ada)).toEqual([])
    await scene.until(() => bob.room.state === 'online')

    await scene.run(bob, async () => (await open()).writable.close())
    const reading = scene.run(bob, () => stream.readable.getReader().read())
    await expect(reading).rejects.toMatchObject({ code: 'peer-unreachable' })

    await scene.wait(10_000)
    expect(ada.room.peers[0]?.via).toBe('direct')
  })

  it('does not end while a room holds one of its messages, which would then come twice', async () => {
    const [ada, bob] = await scene.pair()
    const received: unknown[] = []

    // Ada cannot get back into the room, so she holds what Bob sends over their direct link.
    scene.faults.inject('cut', ada.page, AFTER_GRACE_MS)
    await scene.wait(100)
    await scene.run(ada, () => ada.room.close())
    await scene.run(ada, () => {
      void ada.waypost.room(ada.room.name).ready.then((room) => {
        room.channel('chat').on('message', (text) => void received.push(text))
      })
    })

    await scene.wait(DEPARTED_GRACE_MS - 2_000)
    await scene.run(bob, () => bob.room.channel('chat').send('once', { to: ada.waypost.id }))

    await scene.wait(5_000)
    expect(received).toEqual(['once'])
  })

  it('is replaced by one on which an accepted file resumes', async () => {
    const [ada, bob] = await scene.pair()
    const size = 500_000

    // A real Blob would be read outside virtual time.
    const bytes = new Uint8Array(size)
    const file = Object.assign(new Blob([bytes]), {
      slice: (start = 0, end = size) => ({
        arrayBuffer: async () => bytes.slice(start, end).buffer,
      }),
    })

    let receiving: Promise<File> | undefined
    let sending: Promise<void> | undefined
    let progress = 0
    const onProgress = (fraction: number) => {
      progress = fraction
    }
    await scene.run(bob, () =>
      bob.room.channel('data').on('file', (offer) => {
        receiving = offer.accept({ onProgress })
      }),
    )

    await scene.run(ada, () => {
      sending = ada.room.channel('data').sendFile(file, { to: bob.waypost.id })
    })
    await scene.until(() => progress > 0)

    scene.faults.inject('offline', bob.page, ABSENCE_MS)
    await scene.wait(ABSENCE_MS - 1_000)
    expect(progress).toBeLessThan(1)
    expect(await scene.linksOf(ada)).toEqual([])

    await scene.run(ada, () => sending)
    expect(await scene.run(bob, () => receiving)).toHaveProperty('size', size)
  })
})

describe('idle links', () => {
  it('send few messages and fire few timers', async () => {
    const ada = await scene.join(await scene.connect())
    const perMinute = async () => {
      await scene.wait(60_000)
      Object.assign(ada.page, { directMessages: 0, firedTimers: 0 })
      await scene.wait(5 * 60_000)

      return { messages: ada.page.directMessages / 5, timers: ada.page.firedTimers / 5 }
    }

    const alone = await perMinute()
    for (let joined = 0; joined < 5; joined++) {
      await scene.join(await scene.connect())
    }

    const withPeers = await perMinute()

    expect(ada.room.peers.map(({ via }) => via)).toEqual(Array(5).fill('direct'))
    expect(withPeers.messages).toBeLessThan(50)
    expect(withPeers.timers - alone.timers).toBeLessThan(40)
  })

  it('deliver a message within a second although the direct path has just broken', async () => {
    const [ada, bob] = await scene.pair()
    await scene.wait(60_000)
    ada.page.directCutUntilMs.set(bob.page, scene.world.nowMs + 60_000)

    const options = { to: bob.waypost.id, timeoutMs: 1_000 }
    const { via } = await scene.run(ada, () => ada.room.channel('chat').send('hello', options))
    expect(via).toBe('relay')
  })

  it('do not make a crashed peer look connected', async () => {
    const [ada, bob] = await scene.pair()
    await scene.wait(60_000)

    scene.crash(bob)
    await scene.wait(3_000)
    expect(ada.room.peers[0]?.state).toBe('reconnecting')
  })
})
