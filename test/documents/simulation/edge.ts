// The edge of a simulated document: the real log server, with storage and sockets that can fail or
// misbehave.

import type { LogSocket, SocketListener } from '../../../client/documents/sync-types.ts'
import type { LogClient } from '../../../durable-objects/documents/log-client.ts'
import { LogServer } from '../../../durable-objects/documents/log-server.ts'
import type { Rows } from '../../../durable-objects/documents/log-store.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { parseDocumentFrame } from '../../../protocol/documents/frames.ts'
import type { Random } from '../../sim/random.ts'
import type { World } from '../../sim/simulator.ts'

/** The parts of a `LogClient` for an edge that knows no users and charges nothing. */
export const WITHOUT_LOGINS_OR_BUDGETS = {
  peerId: () => NO_BYTES,
  lookUpKeyStatus: async () => 'usable',
  confirmAccess: async () => true,
  budget: { pay: async () => {}, refund: () => {}, payer: () => 'edge' },
} satisfies Partial<LogClient>

export class MemoryRows implements Rows {
  values = new Map<string, unknown>()

  get<T>(key: string): T | undefined {
    return this.values.get(key) as T | undefined
  }

  put<T>(key: string, value: T): void {
    this.values.set(key, value)
  }

  delete(key: string): boolean {
    return this.values.delete(key)
  }

  list<T>({ prefix }: { prefix: string }): [string, T][] {
    const last = [...this.values.keys()]
      .filter((key) => key.startsWith(prefix))
      .sort()
      .at(-1)

    return last === undefined ? [] : [[last, this.values.get(last) as T]]
  }
}

/** Returns a function that runs tasks after a random delay, and in order. */
export function orderedDelay(world: World, random: Random): (run: () => void) => void {
  let lastAtMs = 0
  return (run) => {
    lastAtMs = Math.max(lastAtMs, world.nowMs + 5 + random.exponential(60))
    world.at(lastAtMs, run)
  }
}

export class SimulatedEdge {
  readonly rows = new MemoryRows()
  readonly settings = { bytesMax: 2 ** 26, checkpointEntries: 500 }
  /** Names of devices that cannot reach the edge. */
  readonly unreachable = new Set<string>()
  readonly errors: unknown[] = []
  server: LogServer
  isDown = false
  /** The fraction of frames that the edge corrupts, drops or replaces with earlier ones. */
  lies = 0
  /** The rights that a device's token lacks. */
  deniedTo = (_device: string) => 0
  readonly #world: World
  readonly #suite: Suite
  readonly #id: Uint8Array
  readonly #random: Random
  readonly #cuts = new Map<() => void, string>()
  readonly #sent: Uint8Array[] = []
  #addresses = 0

  constructor(world: World, suite: Suite, id: Uint8Array) {
    this.#world = world
    this.#suite = suite
    this.#id = id
    this.#random = world.random('edge')
    this.server = this.#load()
  }

  /** Hibernates the object, which loses its in-memory state but keeps its sockets. */
  hibernate(): void {
    const { clients } = this.server
    this.server = this.#load()

    for (const client of clients) {
      this.server.add(client)
    }
  }

  /** Closes the sockets of one device, or of all devices. */
  cut(device?: string): void {
    for (const [cut, name] of [...this.#cuts]) {
      if (device === undefined || device === name) {
        cut()
      }
    }
  }

  restart(rows = this.rows.values): void {
    this.cut()
    this.rows.values = new Map(rows)
    this.server = this.#load()
  }

  connect(device: string, listener: SocketListener): LogSocket {
    let socket: { send(frame: Uint8Array): void; cut(): void } | undefined
    let isClosed = false
    const lost = () => {
      if (isClosed) {
        return
      }

      socket = undefined
      listener.onLost()
      this.#world.after(500 + this.#random.exponential(2_000), attempt)
    }

    const attempt = () => {
      if (isClosed) {
        return
      }

      if (this.isDown || this.unreachable.has(device)) {
        return lost()
      }

      socket = this.#open(device, (frame) => !isClosed && listener.onFrame(frame), lost)
      socket.send(listener.beginAttempt())
    }

    this.#world.after(10, attempt)
    return {
      send: (frame) => socket?.send(frame),
      close: () => {
        isClosed = true
        socket?.cut()
      },
    }
  }

  /** Frames in flight are lost when the socket is cut. */
  #open(device: string, received: SocketListener['onFrame'], lost: () => void) {
    const [up, down] = [
      orderedDelay(this.#world, this.#random),
      orderedDelay(this.#world, this.#random),
    ]
    const cut = () => {
      if (!this.#cuts.delete(cut)) {
        return
      }

      this.server.remove(client)
      down(lost)
    }

    const deliver = (bytes: Uint8Array | undefined, to: SocketListener['onFrame']) => {
      const frame = bytes && this.#cuts.has(cut) ? parseDocumentFrame(bytes) : undefined
      if (frame !== undefined) {
        to(frame)
      }
    }

    const client: LogClient = {
      ...WITHOUT_LOGINS_OR_BUDGETS,
      record: { id: this.#id, address: ++this.#addresses },
      sender: () => ({ id: device, connectionId: String(client.record.address) }),
      deniedRights: () => this.deniedTo(device),
      send: (frame) => down(() => deliver(this.#maybeCorrupt(frame), received)),
      save: () => {},
      close: cut,
    }

    this.#cuts.set(cut, device)
    this.server.add(client)

    const serve: SocketListener['onFrame'] = (frame) => {
      if (frame.kind !== 'sweep') {
        this.server.receive(client, frame)?.catch((error) => this.errors.push(error))
      }
    }

    return { cut, send: (frame: Uint8Array) => up(() => deliver(frame, serve)) }
  }

  #maybeCorrupt(frame: Uint8Array): Uint8Array | undefined {
    if (this.lies === 0) {
      return frame
    }

    const random = this.#random
    this.#sent.push(frame)

    if (!random.chance(this.lies)) {
      return frame
    }

    if (random.chance(0.2)) {
      return undefined
    }

    if (random.chance(0.4)) {
      return random.pick(this.#sent)
    }

    // Headers are short, so half of the corruptions are aimed at them.
    const at = random.below(random.chance(0.5) ? Math.min(frame.length, 50) : frame.length)
    return frame.with(at, (frame[at] ?? 0) ^ (1 << random.below(8)))
  }

  #load(): LogServer {
    return new LogServer({
      ...this.settings,
      rows: this.rows,
      suite: this.#suite,
      nowMs: () => this.#world.nowMs,
      onUse: () => {},
      onStore: () => {},
      onFirstCatchUp: () => {},
    })
  }
}
