// A hostile room member that sends random and corrupted frames.

import { splitFrames } from '../../../protocol/core/wire/batch.ts'
import { FRAME } from '../../../protocol/core/wire/frame-registry.ts'
import { encode, type Frame } from '../../../protocol/core/wire/frames.ts'
import { METADATA_BYTES_MAX } from '../../../protocol/rooms/server/limits.ts'
import type { Random } from '../../sim/random.ts'
import { createSubprotocols } from '../../support/clients/passes.ts'
import { mutatedFrame } from '../../support/edge/mutated-frame.ts'
import { upgrade } from '../../support/edge/socket.ts'

const TYPES = Object.values(FRAME)
const mutated = (random: Random, frame: Uint8Array) => mutatedFrame(random, frame, { types: TYPES })

export class Hostile {
  readonly #random: Random
  readonly #room: string
  #peer: Uint8Array
  #session: Uint8Array
  #socket: WebSocket | undefined
  #address = 0
  #welcomed = false
  #echoes = 0
  #changed: () => void = () => {}
  /**
   * The addresses that this member sends frames to: those of the honest members, plus two that do
   * not exist.
   */
  readonly targets: number[] = [0, 0xffff_ffff]
  /** Number of this member's sockets that were refused or closed. */
  closed = 0
  /** Number of frames that this member has sent, valid or not. */
  frames = 0

  constructor(room: string, random: Random) {
    this.#room = room
    this.#random = random
    this.#peer = random.bytes(32)
    this.#session = random.bytes(16)
  }

  /** Sends the given number of messages, and waits until the room has processed them. */
  async attacks(messages: number, comesBack: number): Promise<void> {
    if (this.#socket === undefined) {
      await this.#connect()
    }

    for (let i = 0; i < messages; i++) {
      const message = this.#message()
      try {
        this.#socket?.send(message)
      } catch {
        break // The room closed the socket. The next attack opens another.
      }
    }

    await this.#echo()

    // Sometimes connects again while the old socket is open, with the same session or a new one.
    if (this.#random.chance(comesBack)) {
      if (this.#random.chance(0.5)) {
        this.#session = this.#random.bytes(16)
      }

      await this.#connect()
    }
  }

  #message(): Uint8Array | string {
    const random = this.#random
    this.frames++

    const roll = random.below(100)
    if (roll < 1) {
      return random.pick(['', 'ping ', 'PING', '\u0000', 'x'.repeat(random.below(5_000))])
    }

    if (roll < 2) {
      return random.bytes(random.below(300))
    }

    // Oversized frames are generated rarely, because they mostly just exercise byte copying.
    if (roll < 3 && random.chance(0.1)) {
      return mutated(random, new Uint8Array(65_000 + random.below(2_000)).fill(random.pick(TYPES)))
    }

    if (roll < 35) {
      return this.#batch()
    }

    const frame = encode(this.#frame())
    return random.chance(0.2) ? frame : mutated(random, frame)
  }

  #batch(): Uint8Array {
    const random = this.#random
    const frames = Array.from({ length: random.below(random.chance(0.05) ? 80 : 10) }, () =>
      random.chance(0.5) ? encode(this.#frame()) : mutated(random, encode(this.#frame())),
    )
    this.frames += Math.max(0, frames.length - 1)

    const batch = encode({ kind: 'batch', frames })
    return random.chance(0.5) ? batch : mutated(random, batch)
  }

  #frame(): Frame {
    const random = this.#random
    const address = random.chance(0.1)
      ? random.u32()
      : random.pick([...this.targets, this.#address])
    const small = random.bytes(random.below(40))
    const member = {
      address,
      peer: random.bytes(32),
      session: random.bytes(16),
      state: 'closed' as const,
      sinceMs: 1,
      changedAtMs: 1,
      mark: { number: address, seenAtMs: 1 },
      credentials: small,
      metadata: small,
    }

    return random.pick<() => Frame>([
      () => ({ kind: 'relay', address, payload: small }),
      () => ({ kind: 'broadcast', address, payload: small }),
      () => ({ kind: 'append', mark: member.mark, payload: small }),
      () => ({
        kind: 'metadata',
        address: 0,
        metadata: random.bytes(random.pick([0, 9, METADATA_BYTES_MAX, METADATA_BYTES_MAX + 1])),
      }),
      // Pass renewals are rare here, because each one costs the room an HMAC.
      () => (random.chance(0.05) ? { kind: 'passWanted' } : { kind: 'sweep' }),
      () => ({ kind: 'pass', pass: 'A'.repeat(random.below(90)) }),
      () => ({ kind: 'probe', address }),
      () => ({ kind: 'drained', bytes: random.u32() }),
      () => ({
        kind: 'join',
        version: 1,
        peer: member.peer,
        session: member.session,
        hello: small,
        metadata: small,
      }),
      () => ({ kind: 'logged', atMs: 1, address, payload: small }),
      () => ({ kind: 'member', member, hello: small }),
      () => ({ kind: 'roster', last: random.chance(0.5), members: [member, member] }),
      () => ({ kind: 'refusal', code: 'flooding', refusedType: 0, retryAfterMs: random.u32() }),
      () => ({ kind: 'awaiting', members: [member] }),
    ])()
  }

  async #connect(): Promise<void> {
    const metadata = this.#random.bytes(this.#random.below(30))
    const hello = this.#random.bytes(this.#random.below(30))
    const join = {
      kind: 'join',
      version: 1,
      peer: this.#peer,
      session: this.#session,
      hello,
      metadata,
    } as const

    const { webSocket } = await upgrade(`/v1/rooms/${this.#room}`, await createSubprotocols(join))
    if (webSocket === null) {
      throw new Error('the edge did not open a socket')
    }

    this.#socket = webSocket
    this.#welcomed = false
    webSocket.addEventListener('message', ({ data }) => this.#hear(data))
    webSocket.addEventListener('close', () => {
      this.closed++

      // The blacklist may soon ban this peer, so it returns as a new one.
      this.#peer = this.#random.bytes(32)

      if (this.#socket === webSocket) {
        this.#socket = undefined
      }

      this.#changed()
    })

    Object.assign(webSocket, { binaryType: 'arraybuffer' })
    webSocket.accept()
  }

  #hear(data: unknown): void {
    if (!(data instanceof ArrayBuffer)) {
      this.#echoes++
      this.#changed()
      return
    }

    if (this.#welcomed) {
      return
    }

    for (const frame of splitFrames(new Uint8Array(data))) {
      if (frame[0] !== FRAME.welcome) {
        continue
      }

      this.#welcomed = true
      this.#address = new DataView(frame.buffer, frame.byteOffset).getUint32(3)
    }
  }

  async #echo(): Promise<void> {
    const wanted = this.#echoes + 1
    try {
      this.#socket?.send('ping')
    } catch {
      return
    }

    while (this.#socket !== undefined && this.#echoes < wanted) {
      await new Promise<void>((resolve) => {
        this.#changed = resolve
      })
    }
  }
}
