// The edge in the simulation. Each room runs the unchanged room machine in memory.

import { type RoomConfig, roomConfig } from '../../protocol/core/room/server/config.ts'
import { KEEP_ALIVE_PING, KEEP_ALIVE_PONG } from '../../protocol/core/wire/frame-registry.ts'
import type { JoinFrame } from '../../protocol/core/wire/frames.ts'
import { Connection, type ConnectionEnd, type Network } from './network.ts'
import { RoomHost, type RoomSocketPort } from './room-host.ts'

export const EDGE = 'edge'

/** One-way trips until an upgrade request arrives: two each for TCP and TLS, and the request. */
const UPGRADE_TRIPS = 5

export class EdgeNode {
  readonly network: Network
  readonly #config: RoomConfig
  readonly #rooms = new Map<string, RoomHost>()
  readonly #connections = new Map<RoomSocketPort, Connection>()
  #isUp = true

  constructor(network: Network, config: Partial<RoomConfig> = {}) {
    this.network = network
    this.#config = { ...roomConfig({}), ...config }
  }

  room(name: string): RoomHost {
    const room = this.#rooms.get(name) ?? new RoomHost(this.#config)
    this.#rooms.set(name, room)
    return room
  }

  /**
   * Sends an upgrade request. If the edge is up and reachable, the request arrives after the TCP
   * and TLS handshakes.
   */
  connect(
    from: string,
    room: string,
    join: JoinFrame,
  ): { connection: Connection; end: ConnectionEnd } {
    const { world } = this.network
    const connection = new Connection(this.network, from, EDGE)
    const delayMs = UPGRADE_TRIPS * this.network.delayMs(from, EDGE)

    world.after(delayMs, () => {
      // The client died before the connection was open.
      if (connection.silent) {
        return
      }

      if (this.#isUp && this.network.reaches(from, EDGE)) {
        this.#accept(connection, room, join)
      } else {
        connection.breaks()
      }
    })

    return { connection, end: connection.a }
  }

  /** Evicts all room objects from memory between two events. Clients must not notice. */
  evicts(): void {
    for (const room of this.#rooms.values()) {
      room.evict()
    }
  }

  /**
   * Kills the edge, which breaks all connections. After `downMs`, the edge is up again and its
   * rooms are empty.
   */
  restarts(downMs: number): void {
    this.#isUp = false

    for (const room of this.#rooms.values()) {
      for (const socket of room.crash()) {
        this.#connections.get(socket)?.breaks()
        this.#connections.delete(socket)
      }
    }

    this.network.world.after(downMs, () => {
      this.#isUp = true
    })
  }

  #accept(connection: Connection, name: string, join: JoinFrame): void {
    const { world } = this.network
    const room = this.room(name)
    const end = connection.b
    const socket: RoomSocketPort = {
      send: (message) => end.send(message),
      close: (code, reason) => end.close(code, reason),
    }
    this.#connections.set(socket, connection)

    end.events = {
      message: (data) => {
        if (data === KEEP_ALIVE_PING) {
          room.ping(socket, world.nowMs)
          end.send(KEEP_ALIVE_PONG)
        } else if (typeof data === 'string') {
          room.text(socket, data, world.nowMs)
        } else {
          room.message(socket, data, world.nowMs)
        }
      },
      closed: (_code, _reason, clean) => {
        this.#connections.delete(socket)
        room.gone(socket, clean, world.nowMs)
      },
    }

    room.connect(socket, join, world.nowMs)
  }
}
