// Measures broadcasts: in a room of 100 members, each message of 200 bytes goes to everyone else.
// Costs are reported per delivery, and each message causes 99 deliveries.

import { encode } from '../protocol/core/wire/frames.ts'
import {
  type Benchmark,
  type Effort,
  inTurns,
  QUICK,
  row,
  SIDES,
  type Side,
  sleep,
  together,
} from './benchmark.ts'
import { cpuSeconds } from './process-cost.ts'
import { crowd, type Member } from './room-members.ts'
import { type Server, withServers } from './server.ts'

const ROOM_SIZE = 100
const FRAME_BYTES = 200
const IDLE_RATE_PER_SECOND = 50
/**
 * Number of members that send under load. Each sends again as soon as all others have received its
 * last message.
 */
const SENDERS = 25
const WARM_UP_MS = 500
const SETTLE_MS = 300

class Audience {
  readonly #server: Server
  readonly #members: readonly Member[]
  readonly #missing = new Array<number>(ROOM_SIZE).fill(0)
  #received = 0
  #again = false

  constructor(server: Server, members: readonly Member[]) {
    this.#server = server
    this.#members = members

    for (const member of members) {
      member.onFrame = (frame) => this.#onFrameReceived(frame)
    }
  }

  /** Sends single broadcasts, far enough apart that the room is idle in between. */
  async idle({ roundMs }: Effort): Promise<number> {
    return this.#measured(async () => {
      const pauseMs = 1_000 / IDLE_RATE_PER_SECOND
      for (const end = performance.now() + roundMs; performance.now() < end;) {
        this.#broadcast(Math.floor(Math.random() * ROOM_SIZE))
        await sleep(pauseMs)
      }
    })
  }

  async load({ roundMs }: Effort): Promise<number> {
    this.#again = true

    for (let sender = 0; sender < SENDERS; sender++) {
      this.#broadcast(sender)
    }

    await sleep(WARM_UP_MS)
    const cost = await this.#measured(() => sleep(roundMs))
    this.#again = false
    await sleep(SETTLE_MS)

    return cost
  }

  /** Returns the server's CPU seconds per million deliveries. */
  async #measured(work: () => Promise<void>): Promise<number> {
    this.#received = 0
    const before = cpuSeconds(this.#server.pid)
    await work()

    return ((cpuSeconds(this.#server.pid) - before) / this.#received) * 1e6
  }

  #broadcast(sender: number): void {
    const payload = new Uint8Array(FRAME_BYTES - 5)
    new DataView(payload.buffer).setUint32(0, sender)
    this.#missing[sender] = ROOM_SIZE - 1
    this.#members[sender]!.send(encode({ kind: 'broadcast', address: 0, payload }))
  }

  #onFrameReceived(frame: Uint8Array): void {
    this.#received++
    const sender = new DataView(frame.buffer, frame.byteOffset).getUint32(5)
    if (--this.#missing[sender]! === 0 && this.#again) {
      this.#broadcast(sender)
    }
  }
}

function broadcast(name: string, order: typeof inTurns, round: 'idle' | 'load'): Benchmark {
  return {
    name,
    run: (effort) =>
      withServers(async (servers) => {
        const gather = async (side: Side) =>
          new Audience(servers[side], (await crowd(servers[side], 1, ROOM_SIZE))[0]!)
        const audiences = { ours: await gather('ours'), bare: await gather('bare') }

        for (const side of SIDES) {
          await audiences[side].load(QUICK)
        }

        const samples = await order(SIDES, effort.rounds, (side) => audiences[side][round](effort))
        return [row(name, 'CPU-s/1M deliveries', samples)]
      }),
  }
}

export const broadcastIdle = broadcast('broadcast/idle', together, 'idle')
export const broadcastLoad = broadcast('broadcast/load', inTurns, 'load')
