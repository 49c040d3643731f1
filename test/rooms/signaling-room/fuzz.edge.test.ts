// Sends thousands of hostile frames to a room in which honest members exchange messages. The frames
// are the same in every run, and `FUZZ_TIMES=16` sends many more. The room may
// refuse and remove hostile members, but every message from an honest member must arrive in order.

import { runInDurableObject } from 'cloudflare:test'
import { env } from 'cloudflare:workers'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { deployment } from '../../../durable-objects/core/deployment.ts'
import type { SignalingRoom } from '../../../durable-objects/rooms/signaling-room.ts'
import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { READ_REPORT_BYTES } from '../../../protocol/rooms/server/limits.ts'
import { Random } from '../../sim/random.ts'
import { newPeer, RoomSocket } from '../../support/edge/socket.ts'
import { Hostile } from './hostile-member.edge.ts'
import { deployedWith, roomObject, UNLIMITED } from './rooms.edge.ts'

// Test the room without its features, because the blacklist would ban the attackers after fifty
// malformed frames.
deployment.features.length = 0

const SEED = 'waypost 2026-11'
const ATTACKERS = 4
const ROUND = 500
/** Multiplies the number of frames that `npm test -- --all` sends. */
const TIMES = Number((env as unknown as { FUZZ_TIMES?: string }).FUZZ_TIMES ?? 1)
/** Timeout for each test, before it is multiplied by `TIMES`. */
const TIMEOUT_MS = 180_000
/**
 * Simulated time between two rounds, which is enough to refill a few rate-limit tokens. In real
 * time, a slow machine's honest members would answer an attacker's probe too late.
 */
const ROUND_MS = 100

beforeEach(() => void vi.useFakeTimers({ toFake: ['Date'] }))
afterEach(() => void vi.useRealTimers())

/**
 * An honest member. It reads its frames, reports the bytes read as real clients do, and records the
 * messages from honest members.
 */
class Honest {
  readonly socket: RoomSocket
  readonly said: Uint8Array[] = []
  #reported = 0

  constructor(socket: RoomSocket) {
    this.socket = socket
  }

  /** Records the messages received from one honest member, and discards all other frames. */
  reads(from: number): void {
    const { frames, bytesRead } = this.socket
    for (const frame of frames) {
      if ((frame.kind === 'relay' || frame.kind === 'broadcast') && frame.address === from) {
        this.said.push(frame.payload)
      }
    }

    frames.length = 0

    if (bytesRead - this.#reported < READ_REPORT_BYTES) {
      return
    }

    this.socket.send({ kind: 'drained', bytes: bytesRead - this.#reported })
    this.#reported = bytesRead
  }
}

/**
 * `comesBack` is the percentage of rounds in which an attacker reconnects even though the room did
 * not remove it.
 */
async function attack(room: string, messages: number, comesBack: number): Promise<Attack> {
  const rounds = messages / (ATTACKERS * ROUND)
  const random = new Random(`${SEED} ${room}`)
  const watch = await watched(room)
  const sockets: RoomSocket[] = []

  for (let i = 0; i < 3; i++) {
    const socket = await RoomSocket.join(room, newPeer())
    await socket.welcomed()
    sockets.push(socket)
  }

  const [alice, bob, carol] = sockets.map((socket) => new Honest(socket)) as [
    Honest,
    Honest,
    Honest,
  ]

  const from = alice.socket.view.address!
  const attackers = Array.from({ length: ATTACKERS }, (_, i) => new Hostile(room, random.fork(i)))
  for (const attacker of attackers) {
    for (const { view } of sockets) {
      attacker.targets.push(view.address!)
    }
  }

  for (let round = 0; round < rounds; round++) {
    const attacks = attackers.map((attacker) => attacker.attacks(ROUND, comesBack / 100))
    alice.socket.send({
      kind: 'relay',
      address: bob.socket.view.address!,
      payload: utf8(`to bob ${round}`),
    })

    alice.socket.send({ kind: 'broadcast', address: 0, payload: utf8(`to all ${round}`) })
    await Promise.all(attacks)

    for (const { socket } of [alice, bob, carol]) {
      socket.sendBytes('ping')
      await socket.settled()
    }

    for (const honest of [alice, bob, carol]) {
      honest.reads(from)
    }

    vi.setSystemTime(Date.now() + ROUND_MS)
  }

  const numbers = Array.from({ length: rounds }, (_, round) => round)
  expect(bob.said).toEqual(numbers.flatMap((n) => [utf8(`to bob ${n}`), utf8(`to all ${n}`)]))
  expect(carol.said).toEqual(numbers.map((n) => utf8(`to all ${n}`)))

  for (const socket of sockets) {
    expect(socket.closed).toBeUndefined()
  }

  expect(watch.thrown).toEqual([])
  return { attackers, handled: watch.handled, drops: await dropsOf(room) }
}

interface Attack {
  readonly attackers: readonly Hostile[]
  readonly handled: number
  readonly drops: Partial<Record<DropReason, number>>
}

interface Watch {
  readonly thrown: unknown[]
  handled: number
}

/**
 * Records the errors that the room object throws while it handles messages. The platform would only
 * log them, but they must fail the test.
 */
async function watched(room: string): Promise<Watch> {
  const watch: Watch = { thrown: [], handled: 0 }
  await runInDurableObject(roomObject(room), (object) => {
    const handlers = object as unknown as Record<string, (...args: unknown[]) => unknown>
    for (const name of ['onMessage', 'onClose', 'fetch']) {
      const handle = handlers[name]!.bind(object)
      handlers[name] = (...args) => {
        watch.handled++
        try {
          return handle(...args)
        } catch (error) {
          watch.thrown.push(error)
          throw error
        }
      }
    }
  })

  return watch
}

/**
 * Returns how many frames the room has dropped since it was created, by reason. A crash of the
 * object would reset the counts.
 */
function dropsOf(room: string): Promise<Attack['drops']> {
  return runInDurableObject(roomObject(room), (object) => (object as SignalingRoom).probe().drops)
}

it(
  'hostile frames do not disturb honest members, even in a room without rate limits',
  async () => {
    await deployedWith(UNLIMITED, async () => {
      const { attackers, handled, drops } = await attack('unlimited', 6_000 * TIMES, 10)
      expect(handled).toBeGreaterThan(4_500 * TIMES)
      expect(attackers.reduce((sum, { frames }) => sum + frames, 0)).toBeGreaterThan(15_000 * TIMES)

      for (const reason of ['malformed', 'unexpected', 'too-large', 'no-such-member'] as const) {
        expect(drops[reason]).toBeGreaterThan(30)
      }
    })
  },
  TIMEOUT_MS * TIMES,
)

it(
  'a room with rate limits keeps removing hostile members',
  async () => {
    const { attackers, drops } = await attack('strict', 4_000 * TIMES, 0)
    expect(drops['rate-limited']).toBeGreaterThan(400)

    for (const { closed } of attackers) {
      expect(closed).toBeGreaterThan(0)
    }
  },
  TIMEOUT_MS * TIMES,
)
