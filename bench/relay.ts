// Measures relaying: 200 clients in rooms of 8 send frames of 1.2 KB, each addressed to one other
// member. Low load shows the cost of a single frame. Saturation shows how much is saved when the
// room batches frames.

import { PAYLOAD_AT } from '../protocol/core/wire/frame-registry.ts'
import { encode } from '../protocol/core/wire/frames.ts'
import {
  type Benchmark,
  type Effort,
  inTurns,
  QUICK,
  quantile,
  type Row,
  row,
  SIDES,
  type Side,
  sleep,
  together,
} from './benchmark.ts'
import { cpuSeconds } from './process-cost.ts'
import { crowd, type Member } from './room-members.ts'
import { type Server, withServers } from './server.ts'
import type { Prepared } from './socket.ts'

const ROOMS = 25
const ROOM_SIZE = 8
const FRAME_BYTES = 1_200
/** Offset of the sender's index in the payload. It follows the timestamp. */
const SENDER_AT = 8
const LOW_RATE_PER_SECOND = 2_000
/**
 * Number of frames that each member keeps in flight. This is comparable to a link's window or a
 * burst of ICE candidates.
 */
const IN_FLIGHT = 16
const WARM_UP_MS = 500
/** Time allowed after a round for the frames in flight to arrive. */
const SETTLE_MS = 300

interface Measurement {
  readonly cpuPerMillion: number
  readonly p50Ms: number
  readonly p99Ms: number
}

const clock = new Float64Array(1)
const clockBytes = new Uint8Array(clock.buffer)

/**
 * A message from one member to another. It is encoded only once, because encoding costs more than
 * sending, and only its timestamp is updated.
 */
class RelayMessage {
  readonly #from: Member
  readonly #wire: Prepared

  constructor(from: Member, to: Member, sender: number) {
    const payload = new Uint8Array(FRAME_BYTES - PAYLOAD_AT)
    new DataView(payload.buffer).setUint32(SENDER_AT, sender)
    const frame = encode({ kind: 'relay', address: to.address, payload })
    this.#from = from
    this.#wire = from.prepared(frame)
  }

  send(): void {
    clock[0] = performance.now()
    this.#wire.patch(PAYLOAD_AT, clockBytes)
    this.#from.sendPrepared(this.#wire)
  }
}

class Traffic {
  readonly server: Server
  readonly rooms: readonly (readonly Member[])[]
  received = 0
  latenciesMs: number[] = []
  readonly #messages = new Map<string, RelayMessage>()
  #running = false
  /** Called with the index of the sender when one of its frames arrives. */
  #arrived: (sender: number) => void = () => {}

  constructor(server: Server, rooms: readonly (readonly Member[])[]) {
    this.server = server
    this.rooms = rooms

    for (const member of rooms.flat()) {
      member.onFrame = (frame) => this.#onFrameReceived(frame)
    }
  }

  /**
   * Sends frames at random intervals, averaging `ratePerSecond`. Each goes from a random member to
   * another member of the same room.
   */
  async open(ratePerSecond: number, ms: number): Promise<void> {
    const end = performance.now() + ms
    let next = performance.now()

    while (performance.now() < end) {
      for (
        ;
        next <= performance.now();
        next += (-Math.log(1 - Math.random()) * 1_000) / ratePerSecond
      ) {
        this.#send(Math.floor(Math.random() * ROOMS * ROOM_SIZE))
      }

      await sleep(0)
    }
  }

  /**
   * Starts a closed loop, in which each member sends a new message whenever one of its earlier
   * messages is delivered.
   */
  begin(): void {
    this.#running = true
    this.#arrived = (sender) => {
      if (this.#running) {
        this.#send(sender)
      }
    }

    for (let sender = 0; sender < ROOMS * ROOM_SIZE; sender++) {
      for (let sent = 0; sent < IN_FLIGHT; sent++) {
        this.#send(sender)
      }
    }
  }

  async end(): Promise<void> {
    this.#running = false
    await sleep(SETTLE_MS)
    this.#arrived = () => {}
  }

  async measured(work: () => Promise<void>): Promise<Measurement> {
    this.received = 0
    this.latenciesMs = []

    const before = cpuSeconds(this.server.pid)
    await work()

    const spent = cpuSeconds(this.server.pid) - before
    return {
      cpuPerMillion: (spent / this.received) * 1e6,
      p50Ms: quantile(this.latenciesMs, 0.5),
      p99Ms: quantile(this.latenciesMs, 0.99),
    }
  }

  #send(sender: number): void {
    const room = this.rooms[Math.floor(sender / ROOM_SIZE)]!
    const from = sender % ROOM_SIZE
    const to = (from + 1 + Math.floor(Math.random() * (ROOM_SIZE - 1))) % ROOM_SIZE
    const key = `${sender}>${to}`
    let message = this.#messages.get(key)
    if (message === undefined) {
      message = new RelayMessage(room[from]!, room[to]!, sender)
      this.#messages.set(key, message)
    }

    message.send()
  }

  #onFrameReceived(frame: Uint8Array): void {
    const view = new DataView(frame.buffer, frame.byteOffset + PAYLOAD_AT)
    this.received++
    this.latenciesMs.push(performance.now() - view.getFloat64(0, true))
    this.#arrived(view.getUint32(SENDER_AT))
  }
}

type Round = (traffic: Traffic, effort: Effort) => Promise<Measurement>

async function lowLoad(traffic: Traffic, { roundMs }: Effort): Promise<Measurement> {
  await traffic.open(LOW_RATE_PER_SECOND, WARM_UP_MS)
  const measurement = await traffic.measured(() => traffic.open(LOW_RATE_PER_SECOND, roundMs))
  await sleep(SETTLE_MS)

  return measurement
}

async function saturation(traffic: Traffic, { roundMs }: Effort): Promise<Measurement> {
  traffic.begin()
  await sleep(WARM_UP_MS)
  const measurement = await traffic.measured(() => sleep(roundMs))
  await traffic.end()

  return measurement
}

function relay(name: string, order: typeof inTurns, round: Round): Benchmark {
  return {
    name,
    run: (effort) =>
      withServers(async (servers) => {
        const traffic = {
          ours: new Traffic(servers.ours, await crowd(servers.ours, ROOMS, ROOM_SIZE)),
          bare: new Traffic(servers.bare, await crowd(servers.bare, ROOMS, ROOM_SIZE)),
        }

        // The first run warms up the JIT compiler, and is not counted.
        for (const side of SIDES) {
          await saturation(traffic[side], QUICK)
        }

        const samples = await order(SIDES, effort.rounds, (side) => round(traffic[side], effort))
        return rowsOf(name, samples)
      }),
  }
}

function rowsOf(name: string, samples: Readonly<Record<Side, Measurement[]>>): Row[] {
  const of = (pick: (measurement: Measurement) => number) => ({
    ours: samples.ours.map(pick),
    bare: samples.bare.map(pick),
  })

  return [
    row(
      name,
      'CPU-s/1M messages',
      of(({ cpuPerMillion }) => cpuPerMillion),
    ),
    row(
      `${name}/p50`,
      'ms',
      of(({ p50Ms }) => p50Ms),
    ),
    row(
      `${name}/p99`,
      'ms',
      of(({ p99Ms }) => p99Ms),
    ),
  ]
}

export const relayLowLoad = relay('relay/low-load', together, lowLoad)
export const relaySaturation = relay('relay/saturation', inTurns, saturation)
