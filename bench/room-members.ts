// A common interface for room members that send and receive frames on either server. In our room,
// members follow the full protocol, including reporting how many bytes they have read. The bare
// room gets the same frames.

import { randomBytes } from 'node:crypto'
import { splitFrames } from '../protocol/core/wire/batch.ts'
import { FRAME, WIRE_VERSION } from '../protocol/core/wire/frame-registry.ts'
import { decode, encode } from '../protocol/core/wire/frames.ts'
import { READ_REPORT_BYTES } from '../protocol/rooms/server/limits.ts'
import { createSubprotocols } from '../test/support/clients/passes.ts'
import type { Server } from './server.ts'
import { openSocket, type Prepared, type Socket } from './socket.ts'

export class Member {
  /** Called for relayed and broadcast frames, but not for the room's control frames. */
  onFrame: (frame: Uint8Array) => void = () => {}
  address = 0
  readonly #socket: Socket
  #readBytes = 0

  constructor(socket: Socket) {
    this.#socket = socket
  }

  send(message: Uint8Array): void {
    this.#socket.send(message)
  }

  prepared(message: Uint8Array): Prepared {
    return this.#socket.prepared(message)
  }

  sendPrepared(message: Prepared): void {
    this.#socket.sendPrepared(message)
  }

  /** Joins a bare room, where the slot serves as the member's address. */
  static async joinBare(
    server: Server,
    room: string,
    slot: number,
    greeted: boolean,
  ): Promise<Member> {
    const headers = { slot: String(slot), ...(greeted && { greet: 'yes' }) }
    const socket = await openSocket(server.port, `/v1/rooms/${room}`, headers)
    const member = new Member(socket)
    member.address = slot << 16
    socket.onMessage = (message) => member.onFrame(message)

    return member
  }

  /** `mount` is the path under which the server has its edge. */
  static async join(server: Pick<Server, 'port'>, room: string, mount = ''): Promise<Member> {
    const join = {
      kind: 'join',
      version: WIRE_VERSION,
      peer: randomBytes(32),
      session: randomBytes(16),
      hello: new Uint8Array(),
      metadata: new Uint8Array(),
    } as const

    const protocols = (await createSubprotocols(join)).join(', ')
    const socket = await openSocket(server.port, `${mount}/v1/rooms/${room}`, {
      'Sec-WebSocket-Protocol': protocols,
    })
    const member = new Member(socket)

    return new Promise((resolve, reject) => {
      socket.onClose = () => reject(new Error('the socket closed before the welcome arrived'))
      socket.onMessage = (message) => {
        for (const frame of splitFrames(message)) {
          member.#onFrameReceived(frame, () => resolve(member))
        }
      }

      socket.start()
    })
  }

  #onFrameReceived(frame: Uint8Array, welcomed: () => void): void {
    this.#readBytes += frame.length

    if (this.#readBytes >= READ_REPORT_BYTES) {
      this.send(encode({ kind: 'drained', bytes: this.#readBytes }))
      this.#readBytes = 0
    }

    const type = frame[0]
    if (type === FRAME.relay || type === FRAME.broadcast) {
      return this.onFrame(frame)
    }

    if (type === FRAME.refusal) {
      throw new Error(`the room refused a frame: ${JSON.stringify(decode(frame))}`)
    }

    if (type !== FRAME.welcome) {
      return
    }

    const welcome = decode(frame)
    if (welcome.kind === 'welcome') {
      this.address = welcome.address
    }

    welcomed()
  }
}

/** With `greeted`, the bare room sends its members as many bytes on a join as our room does. */
export function enter(
  server: Server,
  room: string,
  slot: number,
  greeted = false,
): Promise<Member> {
  return server.side === 'ours'
    ? Member.join(server, room)
    : Member.joinBare(server, room, slot, greeted)
}

interface CrowdOptions {
  readonly named?: string
  readonly greeted?: boolean
}

/**
 * Fills rooms. Members of a room join one after another, so that they get the same slots on both
 * servers.
 */
export async function crowd(
  server: Server,
  rooms: number,
  size: number,
  { named = 'room', greeted = false }: CrowdOptions = {},
): Promise<Member[][]> {
  const filled = Array.from({ length: rooms }, async (_, number) => {
    const members: Member[] = []
    for (let slot = 0; slot < size; slot++) {
      members.push(await enter(server, `${named}-${number}`, slot, greeted))
    }

    return members
  })

  return Promise.all(filled)
}
