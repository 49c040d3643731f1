// A room member for edge tests, implemented as a raw socket that sends and receives frames. It
// records the received frames in order, and checks that they describe a consistent roster (see
// test/sim/roster-view.ts).

import { exports } from 'cloudflare:workers'
import { equalBytes, utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { deriveSessionId } from '../../../protocol/core/identity/keys.ts'
import { splitFrames } from '../../../protocol/core/wire/batch.ts'
import {
  CLOSE_NORMAL,
  type FrameKind,
  type MemberState,
  type RefusalCode,
  SESSION_BYTES,
  WIRE_VERSION,
} from '../../../protocol/core/wire/frame-registry.ts'
import {
  decode,
  encode,
  type Frame,
  type JoinFrame,
  type RosterMember,
} from '../../../protocol/core/wire/frames.ts'
import { toHex } from '../../core/wire/notation.ts'
import { describeMember, RosterView } from '../../sim/roster-view.ts'
import { createSubprotocols, hash } from '../clients/passes.ts'

export interface CloseSeen {
  readonly code: number
  readonly reason: string
  readonly wasClean: boolean
}

export interface JoinOptions {
  readonly network?: string
  /** The session secret. Joining again with the same secret resumes the membership. */
  readonly secret?: Uint8Array
  readonly metadata?: Uint8Array
  readonly version?: number
  readonly membership?: NonNullable<JoinFrame['membership']>
}

let created = 0

/** Returns a 32-byte peer id that is unique within this test run. */
export function newPeer(): Uint8Array {
  created++
  const peer = crypto.getRandomValues(new Uint8Array(32))
  new DataView(peer.buffer).setUint32(0, created)

  return peer
}

export function createJoinFrame(
  peer = newPeer(),
  options: Omit<JoinOptions, 'network'> = {},
): JoinFrame {
  return {
    kind: 'join',
    version: options.version ?? WIRE_VERSION,
    peer,
    session: options.secret ?? crypto.getRandomValues(new Uint8Array(SESSION_BYTES)),
    hello: new Uint8Array(),
    ...(options.membership && { membership: options.membership }),
    metadata: options.metadata ?? new Uint8Array(),
  }
}

/** The part of a join with which a member returns that has read up to this time. */
export function returningFrom(positionMs: number): NonNullable<JoinFrame['membership']> {
  const mark = { number: 0, seenAtMs: 0 }
  return { positionMs, wantsReplay: true, mark, credentials: new Uint8Array() }
}

export async function upgrade(path: string, offered?: readonly string[]): Promise<Response> {
  const headers = new Headers({ Upgrade: 'websocket' })
  if (offered !== undefined) {
    headers.set('Sec-WebSocket-Protocol', offered.join(', '))
  }

  return await exports.default.fetch(`https://edge.example${path}`, { headers })
}

const ECHO = utf8('echo of one’s own: ')

export class RoomSocket {
  readonly peer: Uint8Array
  readonly secret: Uint8Array
  readonly frames: Frame[] = []
  readonly texts: string[] = []
  readonly view = new RosterView()
  closed: CloseSeen | undefined
  /**
   * Total length of the received frames, counted in the same way as the room counts unread bytes.
   */
  bytesRead = 0
  /** Set when the roster view rejects a frame. The next call that waits throws this error. */
  #rosterError: unknown
  readonly #socket: WebSocket
  #nextIndex = 0
  #echoesSent = 0
  #echoesReceived = 0
  #waiting: (() => void)[] = []

  constructor(socket: WebSocket, join: Pick<JoinFrame, 'peer' | 'session'>) {
    this.#socket = socket
    this.peer = join.peer
    this.secret = join.session
    socket.addEventListener('message', ({ data }) => {
      this.#onMessage(data)
      this.#wakeWaiters()
    })
    socket.addEventListener('close', ({ code, reason, wasClean }) => {
      this.closed = { code, reason, wasClean }
      this.#wakeWaiters()
    })

    // By default, the standard API returns Blobs. The Workers types do not declare this property
    // yet.
    Object.assign(socket, { binaryType: 'arraybuffer' })
    socket.accept()
  }

  /** The session id that the other members see. */
  get session(): Promise<Uint8Array> {
    return deriveSessionId(hash, this.peer, this.secret)
  }

  static async join(
    room: string,
    peer = newPeer(),
    options: JoinOptions = {},
  ): Promise<RoomSocket> {
    const join = createJoinFrame(peer, options)
    const network = options.network === undefined ? '' : `?network=${options.network}`
    const path = `/v1/rooms/${encodeURIComponent(room)}${network}`

    return RoomSocket.of(
      await upgrade(path, await createSubprotocols(join, { network: options.network })),
      join,
    )
  }

  static of(response: Response, join?: Pick<JoinFrame, 'peer' | 'session'>): RoomSocket {
    if (response.webSocket === null) {
      throw new Error(`the request was not upgraded to a WebSocket: status ${response.status}`)
    }

    return new RoomSocket(
      response.webSocket,
      join ?? { peer: new Uint8Array(), session: new Uint8Array() },
    )
  }

  send(frame: Frame): void {
    this.sendBytes(encode(frame))
  }

  sendBytes(bytes: Uint8Array | string): void {
    this.#socket.send(bytes)
  }

  /** By default, the member leaves. With `null`, the close frame has no code. */
  close(code: number | null = CLOSE_NORMAL, reason?: string): void {
    this.#socket.close(code ?? undefined, reason)
  }

  /**
   * Returns the next unread frame of this kind, and skips those before it. Rejects if the socket
   * closes first.
   */
  async next<Kind extends FrameKind>(kind: Kind): Promise<Extract<Frame, { kind: Kind }>> {
    for (;;) {
      while (this.#nextIndex < this.frames.length) {
        const frame = this.frames[this.#nextIndex++] as Frame
        if (frame.kind === kind) {
          return frame as Extract<Frame, { kind: Kind }>
        }
      }

      if (this.closed !== undefined) {
        throw new Error(`the socket closed (${this.closed.reason}) before a ${kind} frame arrived`)
      }

      await this.#waitForChange()
    }
  }

  /** Returns the next listing with this state, like `next`. */
  async nextMember(state: MemberState): Promise<RosterMember> {
    for (;;) {
      const { member } = await this.next('member')
      if (member.state === state) {
        return member
      }
    }
  }

  async nextText(): Promise<string> {
    for (;;) {
      const text = this.texts.shift()
      if (text !== undefined) {
        return text
      }

      await this.#waitForChange()
    }
  }

  async closing(): Promise<CloseSeen> {
    while (this.closed === undefined) {
      await this.#waitForChange()
    }

    return this.closed
  }

  /** Waits for the welcome frame and the complete roster. */
  async welcomed(): Promise<{ address: number; resumed: boolean; roster: RosterMember[] }> {
    const { address, resumed } = await this.next('welcome')
    const roster: RosterMember[] = []

    for (;;) {
      const part = await this.next('roster')
      roster.push(...part.members)

      if (part.last) {
        return { address, resumed, roster }
      }
    }
  }

  /**
   * Resolves when the room has handled all earlier frames of this member, and the member has
   * received everything that the room sent before then.
   */
  async settled(): Promise<void> {
    const address = this.view.address
    if (address === undefined) {
      throw new Error('settled() was called before the room welcomed this member')
    }

    const wanted = ++this.#echoesSent
    this.send({ kind: 'relay', address, payload: Uint8Array.from([...ECHO, ...utf8(`${wanted}`)]) })

    while (this.#echoesReceived < wanted && this.closed === undefined) {
      await this.#waitForChange()
    }
  }

  /**
   * Returns the received frames in order, without the echoes used by `settled`, so that two runs of
   * a conversation can be compared. Roster members are sorted, because the platform lists sockets
   * in no particular order.
   */
  transcript(): string[] {
    return this.frames.map((frame) => {
      // Leave out what derives from the clock.
      if (frame.kind === 'welcome') {
        return `welcome ${toHex(encode({ ...frame, openedAtMs: 0, sinceMs: 0, joinedAtMs: 0, nowMs: 0 }))}`
      }

      if (frame.kind === 'member') {
        return `${frame.member.state} ${describeMember(frame.member)}`
      }

      if (frame.kind === 'swept' || frame.kind === 'nextSweep' || frame.kind === 'pingWanted') {
        return frame.kind
      }

      if (frame.kind !== 'roster') {
        return `${frame.kind} ${toHex(encode(frame))}`
      }

      return [`roster ${frame.last}`, ...frame.members.map(describeMember).sort()].join('; ')
    })
  }

  #onMessage(data: unknown): void {
    if (typeof data === 'string') {
      this.texts.push(data)
      return
    }

    try {
      for (const bytes of splitFrames(new Uint8Array(data as ArrayBuffer))) {
        this.bytesRead += bytes.length
        const frame = decode(bytes)
        this.view.receive(frame)

        if (frame.kind === 'relay' && equalBytes(frame.payload.subarray(0, ECHO.length), ECHO)) {
          this.#echoesReceived++
        } else {
          this.frames.push(frame)
        }
      }
    } catch (error) {
      this.#rosterError = error
    }
  }

  #wakeWaiters(): void {
    const waiting = this.#waiting
    this.#waiting = []

    for (const resolve of waiting) {
      resolve()
    }
  }

  async #waitForChange(): Promise<void> {
    if (this.#rosterError !== undefined) {
      throw this.#rosterError
    }

    await new Promise<void>((resolve) => this.#waiting.push(resolve))

    if (this.#rosterError !== undefined) {
      throw this.#rosterError
    }
  }
}

/**
 * Resolves when the room has handled all earlier frames of these members, and they have received
 * the results.
 */
export async function allSettled(members: readonly RoomSocket[]): Promise<void> {
  const open = () => members.filter((member) => member.closed === undefined)
  await Promise.all(open().map((member) => member.settled()))
  // Repeat, because the last member may have triggered frames that reach the first member after its
  // echo.
  await Promise.all(open().map((member) => member.settled()))
}

export async function refusedFor(
  socket: RoomSocket,
): Promise<{ code: RefusalCode; closed: CloseSeen }> {
  const { code } = await socket.next('refusal')
  return { code, closed: await socket.closing() }
}
