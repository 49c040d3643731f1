// Runs one relay with thirty subscribers, whose cursors ask for nine times the topic's rate limit.

import { expect, it } from 'vitest'
import { NO_BYTES } from '../../../../protocol/core/base/units.ts'
import { GOSSIP_DEFAULTS } from '../../../../protocol/features/topics/gossip/limits.ts'
import { Gossip } from '../../../../protocol/features/topics/gossip/machine.ts'
import { type GossipInput, RELAY } from '../../../../protocol/features/topics/gossip/types.ts'
import { TOPIC_LIMITS } from '../../../../protocol/features/topics/relay/limits.ts'
import { Relay } from '../../../../protocol/features/topics/relay/machine.ts'
import type { RelayInput } from '../../../../protocol/features/topics/relay/types.ts'
import { START_TIME_MS } from '../../../sim/simulator.ts'
import { toyCertificate, toyMessage, toyPeer } from '../toy-messages.ts'

const SUBSCRIBERS = 30
/** Each subscriber moves its cursor once per round of this length. */
const ROUND_MS = 33

class BusyTopic {
  nowMs = START_TIME_MS
  /** The frames that the edge bills. */
  receivedByRelay = 0
  refusedChats = 0
  missed = 0
  /** What subscriber 0 has received. */
  readonly delivered = { chats: 0, cursors: new Map<string, number>() }
  readonly #relay = new Relay<number>({
    node: '',
    nowMs: this.nowMs,
    settings: TOPIC_LIMITS,
    unreadBytes: () => 0,
  })
  readonly #subscribers = Array.from({ length: SUBSCRIBERS }, (_, socket) => ({
    gossip: new Gossip({ settings: GOSSIP_DEFAULTS, random: () => 0.5 }),
    certificate: toyCertificate(socket, this.nowMs),
  }))

  constructor() {
    for (const socket of this.#subscribers.keys()) {
      const name = `${socket}`
      const subscriber = { peer: toyPeer(socket), connectionId: name, address: name }
      this.welcome(socket)
      this.#toRelay({
        kind: 'join',
        socket,
        subscriber: { ...subscriber, region: '', joinedAtMs: this.nowMs, paidUntilMs: 0 },
      })
    }
  }

  welcome(socket: number): void {
    this.#toSubscriber(socket, {
      kind: 'frames',
      from: RELAY,
      frames: [{ kind: 'welcome', nowMs: this.nowMs, node: '', edgeKey: NO_BYTES, pass: '' }],
    })
  }

  /** Each subscriber moves its cursor in its own millisecond of a round. */
  moveCursors(durationMs: number): void {
    for (let ms = 0; ms < durationMs; ms++) {
      const socket = this.nowMs % ROUND_MS
      if (socket < SUBSCRIBERS) {
        this.publish(socket, { isReliable: false })
      }

      this.#tick()
    }
  }

  publish(socket: number, flags: { isReliable: boolean }): void {
    const { certificate } = this.#subscribers[socket]!
    const message = toyMessage(certificate, this.nowMs, flags)
    this.#toSubscriber(socket, { kind: 'publish', certificate, message })
  }

  chat(socket: number): void {
    this.publish(socket, { isReliable: true })
    this.#tick()
  }

  #tick(): void {
    this.nowMs++

    if ((this.#relay.wakeAtMs ?? Number.POSITIVE_INFINITY) <= this.nowMs) {
      this.#toRelay({ kind: 'wake' })
    }

    for (const [socket, { gossip }] of this.#subscribers.entries()) {
      if ((gossip.wakeAtMs ?? Number.POSITIVE_INFINITY) <= this.nowMs) {
        this.#toSubscriber(socket, { kind: 'wake' })
      }
    }
  }

  #toRelay(input: RelayInput<number>): void {
    for (const effect of this.#relay.receive(input, this.nowMs)) {
      if (effect.kind === 'verifyCertificate') {
        this.#toRelay({ ...effect, kind: 'certificateVerified' })
      } else if (effect.kind === 'verifyMessage') {
        this.#toRelay({ ...effect, kind: 'messageVerified' })
      } else if (effect.kind === 'write') {
        for (const socket of effect.sockets) {
          this.#toSubscriber(socket, { kind: 'frames', from: RELAY, frames: effect.frames })
        }
      }
    }
  }

  #toSubscriber(socket: number, input: GossipInput): void {
    for (const effect of this.#subscribers[socket]!.gossip.receive(input, this.nowMs)) {
      if (effect.kind === 'send') {
        for (const frame of effect.frames) {
          this.receivedByRelay++
          this.#toRelay({ kind: 'frame', socket, frame, maySend: true })
        }
      } else if (effect.kind === 'checkCertificate' || effect.kind === 'checkMessage') {
        this.#toSubscriber(socket, { kind: 'checked', check: effect, verdict: 'valid' })
      } else if (effect.kind === 'refused') {
        this.refusedChats++
      } else if (effect.kind === 'missed') {
        this.missed++
      } else if (effect.kind === 'deliver' && socket === 0) {
        const { cursors } = this.delivered
        const { certificateId, isReliable } = effect.message
        if (isReliable) {
          this.delivered.chats++
        } else {
          cursors.set(certificateId, (cursors.get(certificateId) ?? 0) + 1)
        }
      }
    }
  }
}

it('delivers every chat message among the cursors, and replays them without a loss', () => {
  const topic = new BusyTopic()
  for (let socket = 1; socket < SUBSCRIBERS; socket++) {
    topic.moveCursors(500)
    topic.chat(socket)
  }

  topic.moveCursors(100)
  topic.welcome(0)

  expect(topic.refusedChats).toBe(0)
  expect(topic.delivered.chats).toBe(SUBSCRIBERS - 1)
  expect(topic.missed).toBe(0)
})

it('slows the cursors down to the rate limit, and shares it among them', () => {
  const topic = new BusyTopic()
  topic.moveCursors(10_000)
  topic.receivedByRelay = 0
  topic.delivered.cursors.clear()

  const seconds = 30
  topic.moveCursors(seconds * 1_000)

  const limit = seconds * TOPIC_LIMITS.TOPIC_MESSAGES_PER_SECOND
  const counts = [...topic.delivered.cursors.values()]
  expect(topic.receivedByRelay).toBeLessThan(1.1 * limit)
  expect(counts.reduce((sum, count) => sum + count)).toBeGreaterThan(0.8 * limit)
  expect(counts).toHaveLength(SUBSCRIBERS - 1)
  expect(Math.min(...counts)).toBeGreaterThan(limit / SUBSCRIBERS / 4)
})
