// Describes a conversation as a list of steps, so that tests can replay it in rooms under different
// conditions and compare the results.

import { encode, type Frame } from '../../../protocol/core/wire/frames.ts'
import { memberAddress } from '../../../protocol/rooms/server/member.ts'
import { allSettled, RoomSocket } from '../../support/edge/socket.ts'

export type Step =
  | { readonly does: 'join'; readonly who: number; readonly says: number }
  | { readonly does: 'resume'; readonly who: number; readonly says: number }
  | { readonly does: 'close'; readonly who: number; readonly code: number | undefined }
  | { readonly does: 'send'; readonly who: number; readonly frames: readonly FrameStep[] }
  | { readonly does: 'bytes'; readonly who: number; readonly bytes: readonly number[] }
  | { readonly does: 'text'; readonly who: number }

export type FrameStep =
  | { readonly says: 'relay'; readonly to: number; readonly bytes: number }
  | { readonly says: 'broadcast' | 'metadata'; readonly bytes: number }
  | { readonly says: 'sweep' | 'drained' }

export const PEOPLE = 4

/**
 * Peers and sessions are derived from numbers, so two runs of a conversation are identical byte for
 * byte.
 */
function peerOf(who: number): Uint8Array {
  return new Uint8Array(32).fill(who + 1)
}
function secretOf(who: number, count: number): Uint8Array {
  return new Uint8Array(16).fill(count).fill(who + 1, 1)
}

export class Conversation {
  readonly room: string
  /** All sockets of the conversation, with the frames that they received and how they closed. */
  readonly sockets: RoomSocket[] = []
  readonly #present: (RoomSocket | undefined)[] = Array(PEOPLE).fill(undefined)
  readonly #sessions: number[] = Array(PEOPLE).fill(0)
  readonly #addresses: number[] = Array.from({ length: PEOPLE }, (_, i) =>
    memberAddress(i, secretOf(i, 1)),
  )

  constructor(room: string) {
    this.room = room
  }

  /**
   * Performs a step, and resolves when all members have received its effects. Returns false if the
   * member is not in the room.
   */
  async take(step: Step): Promise<boolean> {
    if (step.does === 'join' || step.does === 'resume') {
      await this.#join(step.who, step.does === 'join', step.says)
    } else {
      const socket = this.#present[step.who]
      if (socket === undefined) {
        return false
      }

      await this.#says(socket, step)
    }

    // Waits for the acting member first, because by then the room has sent the step's effects to
    // the other members.
    await this.#present[step.who]?.settled()
    await allSettled(this.#present.filter((member) => member !== undefined))
    return true
  }

  observed(): { readonly heard: string[]; readonly texts: string[]; readonly closed: unknown }[] {
    return this.sockets.map((socket) => ({
      heard: socket.transcript(),
      texts: socket.texts,
      closed: socket.closed,
    }))
  }

  async #join(who: number, afresh: boolean, says: number): Promise<void> {
    if (afresh || this.#sessions[who] === 0) {
      this.#sessions[who] = this.#sessions[who]! + 1
    }

    const secret = secretOf(who, this.#sessions[who]!)
    const before = this.#present[who]
    const socket = await RoomSocket.join(this.room, peerOf(who), {
      secret,
      metadata: new Uint8Array(says).fill(says),
    })
    this.sockets.push(socket)
    this.#present[who] = socket
    this.#addresses[who] = (await socket.welcomed()).address

    // A reloaded page closes its old socket. If a session reconnects, the room closes the old
    // socket.
    if (afresh) {
      before?.close()
    }

    await before?.closing()
  }

  async #says(socket: RoomSocket, step: Exclude<Step, { does: 'join' | 'resume' }>): Promise<void> {
    switch (step.does) {
      case 'bytes':
        return socket.sendBytes(Uint8Array.from(step.bytes))

      case 'text':
        return socket.sendBytes('not a ping')

      case 'close':
        socket.close(step.code)
        await socket.closing()
        this.#present[step.who] = undefined
        return

      case 'send': {
        const [first, ...more] = step.frames.map((frame) => this.#frameOf(frame))
        if (first === undefined) {
          return
        }

        socket.send(
          more.length === 0 ? first : { kind: 'batch', frames: [first, ...more].map(encode) },
        )
      }
    }
  }

  #frameOf(step: FrameStep): Frame {
    switch (step.says) {
      case 'relay':
        return {
          kind: step.says,
          address: this.#addresses[step.to]!,
          payload: new Uint8Array(step.bytes).fill(step.to),
        }

      case 'broadcast':
        return { kind: 'broadcast', address: 0, payload: new Uint8Array(step.bytes).fill(7) }

      case 'metadata':
        return {
          kind: 'metadata',
          address: 0,
          metadata: new Uint8Array(step.bytes).fill(step.bytes),
        }

      case 'sweep':
        return { kind: 'sweep' }

      case 'drained':
        return { kind: 'drained', bytes: 1_000 }
    }
  }
}
