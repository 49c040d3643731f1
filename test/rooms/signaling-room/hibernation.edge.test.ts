// Tests that a room which is evicted from memory between frames behaves exactly like one that stays
// in memory.

import { evictDurableObject, runDurableObjectAlarm, runInDurableObject } from 'cloudflare:test'
import * as fc from 'fast-check'
import { describe, expect, it, vi } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { CLOSE_RECONNECTING } from '../../../protocol/core/wire/frame-registry.ts'
import { SAVED_TAIL_BYTES_MAX } from '../../../protocol/rooms/server/limits.ts'
import { allSettled, newPeer, RoomSocket, returningFrom } from '../../support/edge/socket.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'
import { Conversation, type FrameStep, PEOPLE, type Step } from './conversation.edge.ts'
import { deployedWith, roomObject, UNLIMITED } from './rooms.edge.ts'

async function run(room: string, steps: readonly Step[], evict: boolean): Promise<Conversation> {
  const conversation = new Conversation(room)
  for (const step of steps) {
    const happened = await conversation.take(step)
    if (evict && happened) {
      await evictDurableObject(roomObject(room))
    }
  }

  return conversation
}

const SCRIPT: readonly Step[] = [
  { does: 'join', who: 0, says: 5 },
  { does: 'join', who: 1, says: 0 },
  { does: 'send', who: 0, frames: [{ says: 'relay', to: 1, bytes: 10 }] },
  { does: 'send', who: 1, frames: [{ says: 'relay', to: 0, bytes: 0 }] },
  { does: 'join', who: 2, says: 1_024 },
  { does: 'send', who: 2, frames: [{ says: 'broadcast', bytes: 60_000 }] },
  {
    does: 'send',
    who: 1,
    frames: [
      { says: 'metadata', bytes: 40 },
      { says: 'relay', to: 2, bytes: 3 },
      { says: 'sweep' },
    ],
  },
  { does: 'resume', who: 1, says: 40 },
  { does: 'send', who: 0, frames: [{ says: 'relay', to: 1, bytes: 20 }] },
  { does: 'resume', who: 2, says: 3 },
  { does: 'join', who: 0, says: 2 },
  { does: 'send', who: 1, frames: [{ says: 'relay', to: 0, bytes: 4 }, { says: 'drained' }] },
  { does: 'bytes', who: 1, bytes: [0xee, 1, 2] },
  { does: 'text', who: 2 },
  { does: 'close', who: 1, code: undefined },
  { does: 'send', who: 0, frames: [{ says: 'relay', to: 1, bytes: 9 }] },
  { does: 'join', who: 3, says: 1 },
  { does: 'close', who: 2, code: 4_001 },
  { does: 'join', who: 1, says: 7 },
  { does: 'send', who: 3, frames: [{ says: 'broadcast', bytes: 3 }] },
]

const who = fc.nat(PEOPLE - 1)
const frame: fc.Arbitrary<FrameStep> = fc.oneof(
  fc.record({
    says: fc.constant('relay' as const),
    to: who,
    bytes: fc.nat(50),
  }),
  fc.record({
    says: fc.constantFrom('broadcast' as const, 'metadata' as const),
    bytes: fc.nat(1_100),
  }),
  fc.record({ says: fc.constantFrom('sweep' as const, 'drained' as const) }),
)
const step: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 2,
    arbitrary: fc.record({ does: fc.constant('join' as const), who, says: fc.nat(200) }),
  },
  {
    weight: 2,
    arbitrary: fc.record({ does: fc.constant('resume' as const), who, says: fc.nat(200) }),
  },
  {
    weight: 1,
    arbitrary: fc.record({
      does: fc.constant('close' as const),
      who,
      code: fc.constantFrom(undefined, 1000, 3000),
    }),
  },
  {
    weight: 6,
    arbitrary: fc.record({
      does: fc.constant('send' as const),
      who,
      frames: fc.array(frame, { minLength: 1, maxLength: 4 }),
    }),
  },
  {
    weight: 1,
    arbitrary: fc.record({
      does: fc.constant('bytes' as const),
      who,
      bytes: fc.array(fc.integer({ min: 0, max: 255 }), { maxLength: 30 }),
    }),
  },
  { weight: 1, arbitrary: fc.record({ does: fc.constant('text' as const), who }) },
)

describe('hibernation', () => {
  it('a room that is evicted after each step behaves like one that stays in memory', async () => {
    await deployedWith(UNLIMITED, async () => {
      const [awake, asleep] = [await run('awake', SCRIPT, false), await run('asleep', SCRIPT, true)]
      expect(asleep.observed()).toEqual(awake.observed())
      const heard = awake
        .observed()
        .flatMap((socket) => socket.heard.map((line) => line.split(' ')[0]))

      // Checks that the script produces every kind of frame listed here.
      for (const kind of [
        'welcome',
        'roster',
        'connected',
        'reconnecting',
        'closed',
        'metadata',
        'relay',
        'broadcast',
        'refusal',
      ]) {
        expect(heard).toContain(kind)
      }
    })
  })

  it('does not change what members observe in random conversations', {
    timeout: 180_000,
  }, async () => {
    const conversations = await fc.sample(fc.array(step, { minLength: 25, maxLength: 25 }), {
      seed: 20_261_121,
      numRuns: 8,
    })
    await deployedWith(UNLIMITED, async () => {
      for (const [i, steps] of conversations.entries()) {
        const [awake, asleep] = [
          await run(`awake ${i}`, steps, false),
          await run(`asleep ${i}`, steps, true),
        ]
        expect(asleep.observed(), `conversation ${i}: ${JSON.stringify(steps)}`).toEqual(
          awake.observed(),
        )
      }
    })
  })

  it('members that stopped pinging before hibernation are noticed afterwards', async () => {
    // The runtime stamps pings with the real time, so the test starts in the past.
    const clock = freezeClock(Date.now() - 1_050)
    await deployedWith({ PRESENCE_TIMEOUT_MS: 1_000 }, async () => {
      const alice = await RoomSocket.join('dozing')
      await alice.welcomed()
      const bob = await RoomSocket.join('dozing')
      await bob.welcomed()
      await evictDurableObject(roomObject('dozing'))
      clock.advance(1_050)
      alice.sendBytes('ping')
      await alice.nextText()
      alice.send({ kind: 'sweep' })
      expect(await alice.nextMember('reconnecting')).toMatchObject({ address: bob.view.address })
      expect(await bob.closing()).toMatchObject({ reason: 'vanished' })
    })
  })

  it('keeps the tails and the reconnecting members, even after the sender has left', async () => {
    const room = 'replayed'
    const [alice, bob, carol] = [
      await RoomSocket.join(room),
      await RoomSocket.join(room),
      await RoomSocket.join(room),
    ]

    await carol.welcomed()
    await allSettled([alice, bob])
    const { positionMs, address = 0 } = bob.view
    bob.close(CLOSE_RECONNECTING)
    await carol.nextMember('reconnecting')
    await evictDurableObject(roomObject(room))

    const payload = new Uint8Array(SAVED_TAIL_BYTES_MAX - 100).fill(7)
    alice.send({ kind: 'append', mark: { number: 1, seenAtMs: 0 }, payload })
    await alice.next('appended')
    await evictDurableObject(roomObject(room))

    const membership = returningFrom(positionMs)
    const dave = await RoomSocket.join(room)
    await dave.welcomed()
    alice.close()
    await carol.nextMember('closed')
    await evictDurableObject(roomObject(room))

    const again = await RoomSocket.join(room, bob.peer, { secret: bob.secret, membership })
    expect(await again.next('welcome')).toMatchObject({ resumed: true, hasGap: false, address })
    expect((await again.next('logged')).payload).toEqual(payload)
  })

  it('does not hide a lost connection from the other members', async () => {
    const [alice, bob] = [await RoomSocket.join('lost'), await RoomSocket.join('lost')]
    await Promise.all([alice.welcomed(), bob.welcomed()])
    await evictDurableObject(roomObject('lost'))

    await runInDurableObject(roomObject('lost'), (room, ctx) => {
      const [socket] = ctx.getWebSockets(`peer:${toBase64url(bob.peer)}`) as [WebSocket]
      Object.defineProperty(socket, 'readyState', { value: WebSocket.CLOSED })
      return room.webSocketError?.(socket, new Error('Network connection lost.'))
    })

    await alice.nextMember('reconnecting')
  })

  it('does not hide lost connections that the platform has already released', async () => {
    const room = 'released'
    const members = [
      await RoomSocket.join(room),
      await RoomSocket.join(room),
      await RoomSocket.join(room),
    ] as const
    const [alice, ...lost] = members
    await Promise.all(members.map((member) => member.welcomed()))
    await evictDurableObject(roomObject(room))

    // Once a write to a dead connection has failed, workerd no longer tells its tags.
    await runInDurableObject(roomObject(room), async (object, ctx) => {
      const sockets = lost.flatMap(({ peer }) => ctx.getWebSockets(`peer:${toBase64url(peer)}`))
      const getTags = ctx.getTags.bind(ctx)
      using _ = vi.spyOn(ctx, 'getTags').mockImplementation((socket) => {
        if (sockets.includes(socket)) {
          throw new Error('The socket has been released.')
        }

        return getTags(socket)
      })

      for (const socket of sockets) {
        await object.webSocketError?.(socket, new Error('Network connection lost.'))
      }
    })

    await alice.nextMember('reconnecting')
    await alice.nextMember('reconnecting')
  })

  it('does not stop the room from answering pings', async () => {
    const alice = await RoomSocket.join('asleep and pinged')
    await alice.welcomed()
    await evictDurableObject(roomObject('asleep and pinged'))
    alice.sendBytes('ping')
    expect(await alice.nextText()).toBe('pong')
  })

  it('does not bring back former members or replaced sockets', async () => {
    const alice = await RoomSocket.join('ghosts')
    await alice.welcomed()

    for (let round = 0; round < 10; round++) {
      const bob = await RoomSocket.join('ghosts', newPeer())
      await bob.welcomed()
      const again = await RoomSocket.join('ghosts', bob.peer, { secret: bob.secret })
      await again.welcomed()
      again.close()

      // Evicts the room at once, perhaps before the closing handshakes end.
      await evictDurableObject(roomObject('ghosts'))
      await again.closing()
    }

    await allSettled([alice])
    expect(alice.view.members.size).toBe(0)
    const carol = await RoomSocket.join('ghosts')
    expect((await carol.welcomed()).roster).toMatchObject([{ peer: alice.peer }])
  })
})

describe('a room’s storage', () => {
  const readStorage = (room: string) =>
    runInDurableObject(roomObject(room), async (_, { storage }) => ({
      bytes: storage.sql.databaseSize,
      keys: [...(await storage.list()).keys()],
      tables: storage.sql.exec('SELECT name FROM sqlite_master').toArray(),
      alarm: await storage.getAlarm(),
    }))

  async function leaveTwoRows(room: string): Promise<void> {
    const [alice, bob] = [await RoomSocket.join(room), await RoomSocket.join(room)]
    await Promise.all([alice.welcomed(), bob.welcomed()])
    bob.close()
    await alice.nextMember('closed')
    alice.close(CLOSE_RECONNECTING)
    await alice.closing()
  }

  it('is untouched by a member that comes, appends and goes', async () => {
    const alice = await RoomSocket.join('alone')
    alice.send({ kind: 'append', mark: { number: 1, seenAtMs: 0 }, payload: utf8('hello') })
    await alice.next('appended')
    alice.close()
    await alice.closing()

    expect(await readStorage('alone')).toEqual(await readStorage('nobody was ever here'))
  })

  it.each([[[]], [['ban/mallory']]])('is freed in an empty room, apart from %j', async (kept) => {
    const clock = freezeClock()
    const room = `emptied ${kept.length}`
    await leaveTwoRows(room)
    expect((await readStorage(room)).keys).toHaveLength(2)

    await runInDurableObject(roomObject(room), (_, { storage }) => {
      for (const key of kept) {
        storage.kv.put(key, true)
      }
    })
    await evictDurableObject(roomObject(room))
    clock.advance(120_000)
    await runDurableObjectAlarm(roomObject(room))

    const untouched = await readStorage('nobody was ever here')
    const expected = kept.length === 0 ? untouched : { keys: kept, alarm: null }
    expect(await readStorage(room)).toMatchObject(expected)
  })

  it('is not needed for the room to work', async () => {
    const [alice, bob] = [await RoomSocket.join('spent'), await RoomSocket.join('spent')]
    await Promise.all([alice.welcomed(), bob.welcomed()])
    const warn = vi.spyOn(console, 'warn').mockImplementation(() => {})
    await runInDurableObject(roomObject('spent'), (_, { storage }) => {
      vi.spyOn(storage.kv, 'put').mockImplementation(() => {
        throw new Error('no rows are left today')
      })
    })

    bob.close(CLOSE_RECONNECTING)
    await alice.nextMember('reconnecting')
    const again = await RoomSocket.join('spent', bob.peer, { secret: bob.secret })

    expect(await again.welcomed()).toMatchObject({ resumed: true })
    expect(warn).toHaveBeenCalledWith(expect.stringContaining('no rows are left today'))
  })
})
