// Counts what a crowded room costs with real clients, real cryptography and workerd. All clients
// share this process, so they join one after another, and times would say nothing about a room.
// test/sim/clients/scenarios/crowded-room.ts measures those.

import { setTimeout as sleep } from 'node:timers/promises'
import type { ReadyRoom, ReadyWaypost } from '../../client/index.ts'
import * as t from '../../protocol/core/base/formats/basic-codecs.ts'
import { LINK_FRAME } from '../../protocol/core/link/frames.ts'
import { splitFrames } from '../../protocol/core/wire/batch.ts'
import { FRAME, PAYLOAD_AT } from '../../protocol/core/wire/frame-registry.ts'
import { connect } from '../support/clients/connect.ts'
import type { LongRunOptions, LongRunResult } from '../support/long-run.ts'
import {
  GOALS,
  goalChecker,
  LEAVE_MS,
  SETTLE_MS,
  type Traffic,
  trafficPerMember,
} from '../support/room-goals.ts'
import { LocalEdge } from '../support/servers/local-edge.ts'

const WAIT_MS_MAX = 60_000

/** Counts the traffic of all WebSockets that the process opens until `stop` is called. */
function meterSockets() {
  const Original = WebSocket
  const total = { pairKeys: 0, messages: 0, bytes: 0 }
  const sockets: { bytes: number }[] = []

  globalThis.WebSocket = class extends Original {
    bytes = 0

    constructor(...parameters: ConstructorParameters<typeof WebSocket>) {
      super(...parameters)
      sockets.push(this)
      this.addEventListener('message', ({ data }) =>
        this.#count(data.byteLength ?? data.size ?? data.length),
      )
    }

    override send(data: Parameters<WebSocket['send']>[0]): void {
      if (data instanceof Uint8Array) {
        total.messages++
        total.pairKeys += [...splitFrames(data)].filter(isPairKey).length
        this.#count(data.length)
      }

      super.send(data)
    }

    #count(bytes: number): void {
      this.bytes += bytes
      total.bytes += bytes
    }
  }

  const stop = () => {
    globalThis.WebSocket = Original
  }
  return { total, sockets, stop }
}

function isPairKey(frame: Uint8Array): boolean {
  return (
    frame[0] === FRAME.relay && t.tryDecode(LINK_FRAME, frame.subarray(PAYLOAD_AT))?.kind === 'key'
  )
}

async function waitUntil(what: string, isDone: () => boolean): Promise<void> {
  const deadlineMs = performance.now() + WAIT_MS_MAX
  while (!isDone()) {
    if (performance.now() > deadlineMs) {
      throw new Error(`gave up waiting until ${what}`)
    }

    await sleep(10)
  }
}

interface RealMember {
  readonly waypost: ReadyWaypost
  readonly room: ReadyRoom<{ name: string; x: number }>
}

class RealRoom {
  readonly members: RealMember[] = []
  missedEvents = 0
  #deliveries = 0

  async join(url: string): Promise<void> {
    const waypost = await connect(url, { relayOnly: true })
    const presence = { name: `c${this.members.length}`, x: 0 }
    const room = await waypost.room('hall', { presence }).ready
    this.members.push({ waypost, room })

    room.on('missed', () => this.missedEvents++)
    room.channel('chat').on('message', () => {
      this.#deliveries++
    })
    await this.talk()
    await this.converge()
  }

  /** The newest member says something. Resolves when all others have it. */
  async talk(): Promise<void> {
    const expected = this.#deliveries + this.members.length - 1
    await this.members.at(-1)?.room.channel('chat').send('hello')
    await waitUntil('everyone has the message', () => this.#deliveries === expected)
  }

  converge(): Promise<void> {
    const seesEveryone = ({ room }: RealMember) =>
      room.state === 'online' &&
      room.peers.length === this.members.length - 1 &&
      room.peers.every(({ state, presence }) => state === 'connected' && presence.name)

    return waitUntil('everyone sees everyone', () => this.members.every(seesEveryone))
  }
}

export async function measureRealRoom(
  size: number,
  { print, isBrief }: LongRunOptions,
): Promise<LongRunResult> {
  const faults: string[] = []

  // The goals for costs are those of a large room.
  const check = goalChecker(isBrief ? [] : faults, print)
  const edge = await LocalEdge.start()
  const meter = meterSockets()
  const room = new RealRoom()
  const perMemberSince = (before: Traffic) =>
    trafficPerMember(before, meter.total, room.members.length)

  try {
    const empty = { ...meter.total }
    while (room.members.length < size - 1) {
      await room.join(edge.url)
    }

    await sleep(isBrief ? 0 : SETTLE_MS)
    check('filling, per member', perMemberSince(empty), GOALS.filling)

    const filled = { ...meter.total }
    const earlierSockets = meter.sockets.length
    await room.join(edge.url)
    await sleep(3_000)

    const pairKeys = meter.total.pairKeys - filled.pairKeys
    const bytes = meter.sockets.slice(earlierSockets).reduce((sum, socket) => sum + socket.bytes, 0)
    check('a newcomer', { pairKeys, bytes }, GOALS.newcomer(size))

    const beforeLeave = { ...meter.total }
    const [leaver] = room.members.splice(3, 1)
    await leaver?.waypost.close()
    await sleep(isBrief ? 0 : LEAVE_MS)
    check('a leave, per member', perMemberSince(beforeLeave), GOALS.leave)
    await room.talk()

    const beforeRestart = { ...meter.total }
    const socketsBeforeRestart = meter.sockets.length
    await edge.restart({})
    await waitUntil(
      'everyone has noticed',
      () => meter.sockets.length >= socketsBeforeRestart + room.members.length,
    )
    await room.converge()
    await sleep(5_000)
    check('an edge restart, per member', perMemberSince(beforeRestart), GOALS.restart)
    await room.talk()

    if (room.missedEvents > 0) {
      faults.push(`members missed messages ${room.missedEvents} times`)
    }
  } finally {
    await Promise.all(room.members.map(({ waypost }) => waypost.close()))
    meter.stop()
    await edge.stop()
  }

  return { faults, counts: { size } }
}
