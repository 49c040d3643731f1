// Runs clients that are configured with two edges, in rooms of four and twelve members. The clients
// keep sending messages to their rooms and count the messages that they receive.

import { setTimeout as sleep } from 'node:timers/promises'
import type { ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { connectByRelay } from '../../support/clients/relay-client.ts'
import { type EdgeVars, LocalEdge } from '../../support/servers/local-edge.ts'

/** Room sizes cycle through this list. A room of twelve is large enough to use broadcasts. */
const ROOM_SIZES = [4, 12, 4]
const MESSAGE_PERIOD_MS = 2_000
const ARRIVAL_MAX_MS = 30_000
const WAIT_MAX_MS = 150_000

interface Member {
  readonly waypost: ReadyWaypost
  readonly room: ReadyRoom
  readonly others: number
  readonly received: number[]
}

export class Crowd {
  readonly first: LocalEdge
  readonly second: LocalEdge
  readonly #members: Member[] = []
  readonly #sending: Promise<unknown>[] = []
  #timers: NodeJS.Timeout[] = []
  #expected = 0
  #failed = 0
  #leaves = 0

  private constructor(first: LocalEdge, second: LocalEdge) {
    this.first = first
    this.second = second
  }

  static async start(clients: number, vars: EdgeVars = {}): Promise<Crowd> {
    const PASS_SECRET = toBase64url(crypto.getRandomValues(new Uint8Array(32)))
    const crowd = new Crowd(
      await LocalEdge.start({ vars }),
      await LocalEdge.start({ vars: { PASS_SECRET } }),
    )
    for (let room = 0; crowd.#members.length < clients; room++) {
      const size = ROOM_SIZES[room % ROOM_SIZES.length] as number
      await Promise.all(Array.from({ length: size }, () => crowd.#join(`room ${room}`, size - 1)))
    }

    await crowd.timeToUse(crowd.first)
    return crowd
  }

  async #join(name: string, others: number): Promise<void> {
    const waypost = await connectByRelay([this.first.url, this.second.url])
    const room = await waypost.room(name, { timeoutMs: WAIT_MAX_MS }).ready
    const received: number[] = []
    room.channel<number>('chat').on('message', (number) => void received.push(number))
    room.on('leave', () => void this.#leaves++)
    this.#members.push({ waypost, room, others, received })
  }

  /** Makes each client send messages to its room until `pause` is called. */
  talk(): void {
    const scheduleSend = (member: Member, index: number, inMs: number) => {
      this.#timers[index] = setTimeout(() => {
        const sent = member.room.channel('chat').send(this.#sending.length)
        this.#sending.push(sent.catch(() => this.#failed++))
        this.#expected += member.others
        scheduleSend(member, index, MESSAGE_PERIOD_MS)
      }, inMs)
    }

    for (const [index, member] of this.#members.entries()) {
      scheduleSend(member, index, Math.random() * MESSAGE_PERIOD_MS)
    }
  }

  async pause(): Promise<void> {
    for (const timer of this.#timers.splice(0)) {
      clearTimeout(timer)
    }

    await Promise.all(this.#sending)
  }

  /**
   * Measures how long it takes until the first client uses this edge, until all clients use it, and
   * until all have rejoined their rooms.
   */
  async timeToUse(edge: LocalEdge) {
    const beganMs = performance.now()
    const until = async (isDone: () => boolean) => {
      while (!isDone() && performance.now() - beganMs < WAIT_MAX_MS) {
        await sleep(50)
      }

      return isDone() ? Math.round(performance.now() - beganMs) : Number.POSITIVE_INFINITY
    }

    const waiting = new Set(this.#members)
    const countWaiting = () => {
      for (const member of waiting) {
        if (member.waypost.status().edge === `${edge.url}/`) {
          waiting.delete(member)
        }
      }

      return waiting.size
    }

    const isJoined = ({ room, others }: Member) =>
      room.state === 'online' && room.peers.filter(({ via }) => via !== undefined).length === others
    return {
      firstMs: await until(() => countWaiting() < this.#members.length),
      lastMs: await until(() => countWaiting() === 0),
      joinedMs: await until(() => this.#members.every(isJoined)),
    }
  }

  /**
   * Stops all clients, and reports whether every message reached every other member exactly once.
   */
  async finish() {
    await this.pause()
    const count = (of: (received: number[]) => number) =>
      this.#members.reduce((sum, { received }) => sum + of(received), 0)
    const countLost = () => this.#expected - count((received) => new Set(received).size)

    // `send` resolves as soon as one member has the message, so delivery to the others may still be
    // in progress.
    for (let waitedMs = 0; countLost() > 0 && waitedMs < ARRIVAL_MAX_MS; waitedMs += 100) {
      await sleep(100)
    }

    const lost = countLost()
    const twice = count((received) => received.length - new Set(received).size)
    const problems = {
      'failed sends': this.#failed,
      'lost messages': lost,
      'doubled messages': twice,
      'leave events': this.#leaves,
    }

    await Promise.all(this.#members.map(({ waypost }) => waypost.close()))
    await Promise.all([this.first.stop(), this.second.stop()])

    const faults = Object.entries(problems).flatMap(([what, number]) =>
      number === 0 ? [] : `${number} ${what}`,
    )
    return {
      faults,
      counts: { clients: this.#members.length, messages: this.#sending.length, ...problems },
    }
  }
}

export const timesText = ({ firstMs, lastMs, joinedMs }: Awaited<ReturnType<Crowd['timeToUse']>>) =>
  `first ${firstMs} ms, last ${lastMs} ms, all rejoined after ${joinedMs} ms`
