// A malicious room, which proxies frames between the members' sockets and an honest room in a
// separate object. In transit it can delay, duplicate, misdirect or modify them.

import { SignalingRoom } from '../../../durable-objects/core/signaling-room.ts'
import { fromBase64url } from '../../../protocol/core/base/encoding.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { JOIN_HEADER } from '../../../protocol/core/room/upgrade-headers.ts'
import { isBindingMessage } from '../../../protocol/core/webrtc/negotiation/binding.ts'
import { splitFrames } from '../../../protocol/core/wire/batch.ts'
import { SUBPROTOCOL } from '../../../protocol/core/wire/frame-registry.ts'
import {
  decode,
  encode,
  type Frame,
  type RosterMember,
} from '../../../protocol/core/wire/frames.ts'
import type { Env } from '../../../workers/core/feature.ts'
import { ACCOMPLICE_PATH, type Diverted, ORDERS_PATH, type Order } from '../accomplice/orders.ts'

/** Prefix for the honest room's name. It cannot collide with a network name. */
const HONEST = '/honest/'

/** The connection between a member and the honest room. */
interface Tap {
  readonly peer: string
  readonly outside: WebSocket
  /** The member as the honest room lists it, after it has joined. */
  self: RosterMember
  /** A relayed frame that is held back until the next frame has overtaken it. */
  delayed: Frame | undefined
}

export class MaliciousRoom extends SignalingRoom {
  readonly #taps = new Set<Tap>()
  readonly #falseIds = new Map<string, string>()
  #order: Order = { do: 'nothing' }
  #accomplice: WebSocket | undefined

  override fetch(request: Request): Response | Promise<Response> {
    const { pathname, searchParams } = new URL(request.url)
    if (pathname === ACCOMPLICE_PATH) {
      return this.#acceptAccomplice()
    }

    if (pathname === ORDERS_PATH) {
      this.#applyOrder(JSON.parse(searchParams.get('order') ?? '') as Order)
      return new Response(null, { status: 204 })
    }

    if (this.ctx.id.name?.startsWith(HONEST)) {
      return super.fetch(request)
    }

    const { 0: client, 1: outside } = new WebSocketPair()
    this.#tap(outside, request)

    const headers = { 'Sec-WebSocket-Protocol': SUBPROTOCOL }
    return new Response(null, { status: 101, webSocket: client, headers })
  }

  #tap(outside: WebSocket, request: Request): void {
    const join = decode(fromBase64url(request.headers.get(JOIN_HEADER) ?? '') ?? new Uint8Array())
    if (join.kind !== 'join') {
      throw new Error('expected a join frame from the Worker')
    }

    const { peer, session, metadata } = join
    const tap: Tap = {
      peer: peerIdText(peer),
      outside,
      self: {
        address: 0,
        peer: peer.slice(),
        session: session.slice(),
        joinPosition: 0,
        connectedAtMs: 0,
        credentials: join.membership?.credentials.slice() ?? new Uint8Array(),
        metadata: metadata.slice(),
      },
      delayed: undefined,
    }

    this.#taps.add(tap)
    const inside = this.#joinHonestRoom(tap, request)
    outside.binaryType = 'arraybuffer'
    outside.accept()
    outside.addEventListener(
      'message',
      ({ data }) => void inside.then((socket) => socket.send(data)),
    )
    outside.addEventListener('close', ({ code, reason }) => {
      this.#taps.delete(tap)
      close(outside, code, reason)
      void inside.then((socket) => close(socket, code, reason))
    })
  }

  async #joinHonestRoom(tap: Tap, request: Request): Promise<WebSocket> {
    const { ROOMS } = this.env as unknown as Env
    const { webSocket } = await ROOMS.getByName(`${HONEST}${this.ctx.id.name}`).fetch(request)
    if (webSocket === null) {
      throw new Error('the honest room did not accept the socket')
    }

    webSocket.binaryType = 'arraybuffer'
    webSocket.accept()
    webSocket.addEventListener('message', ({ data }) => {
      if (typeof data === 'string') {
        tap.outside.send(data)
      } else {
        for (const frame of splitFrames(new Uint8Array(data as ArrayBuffer))) {
          this.#deliver(decode(frame), tap)
        }
      }
    })

    webSocket.addEventListener('close', ({ code, reason }) => close(tap.outside, code, reason))
    return webSocket
  }

  #deliver(frame: Frame, to: Tap): void {
    switch (frame.kind) {
      case 'welcome': {
        const { address, joinPosition, connectedAtMs } = frame
        to.self = { ...to.self, address, joinPosition, connectedAtMs }
        return sendTo(to, frame)
      }

      case 'roster':
        return sendTo(to, {
          ...frame,
          members: frame.members.map((member) => this.#renamed(member)),
        })

      case 'joined':
      case 'returned':
        return sendTo(to, { ...frame, member: this.#renamed(frame.member) })

      case 'signal': {
        const from = this.#peerAtAddress(frame.address)
        if (this.#order.do !== 'divert' || from === undefined) {
          return sendTo(to, frame)
        }

        if (isBindingMessage(frame.payload)) {
          return sendTo(to, frame)
        }

        const signal = decode(frame.payload) as Diverted['frame']
        this.#accomplice?.send(
          JSON.stringify({ from, to: to.peer, frame: signal } satisfies Diverted),
        )
        return
      }

      case 'relay':
        return this.#relay(frame, to)

      default:
        return sendTo(to, frame)
    }
  }

  #relay(frame: Frame, to: Tap): void {
    const order = this.#order
    switch (order.do) {
      case 'double':
        sendTo(to, frame)
        return sendTo(to, frame)

      case 'swap': {
        const { delayed } = to
        to.delayed = delayed === undefined ? frame : undefined

        if (delayed === undefined) {
          return
        }

        sendTo(to, frame)
        return sendTo(to, delayed)
      }

      case 'misdeliver': {
        const other = this.#findTap(order.to)
        if (to.peer === order.for && other !== undefined) {
          sendTo(other, frame)
        }

        return to.peer === order.to ? undefined : sendTo(to, frame)
      }

      default:
        return sendTo(to, frame)
    }
  }

  #renamed(member: RosterMember): RosterMember {
    const falseId = this.#falseIds.get(peerIdText(member.peer))
    return falseId === undefined ? member : { ...member, peer: parsePeerId(falseId) }
  }

  #applyOrder(order: Order): void {
    const before = this.#order
    this.#order = order

    for (const tap of this.#taps) {
      if (tap.delayed !== undefined) {
        sendTo(tap, tap.delayed)
      }

      tap.delayed = undefined
    }

    if (before.do === 'restart') {
      this.#announceSession(before, 'real')
    }

    if (order.do === 'restart') {
      this.#announceSession(order, 'false')
    }

    if (order.do === 'rename') {
      this.#falseIds.set(order.who, order.as)
    }
  }

  /** Announces a member again, with its real session or with one that we make up. */
  #announceSession(
    { who, recipient }: Extract<Order, { do: 'restart' }>,
    kind: 'real' | 'false',
  ): void {
    const announced = this.#findTap(who)
    const to = this.#findTap(recipient)
    if (announced === undefined || to === undefined) {
      return
    }

    const { self } = announced
    const session = kind === 'real' ? self.session : crypto.getRandomValues(new Uint8Array(16))
    sendTo(to, { kind: 'joined', member: { ...self, session }, hello: new Uint8Array() })
  }

  #acceptAccomplice(): Response {
    const { 0: client, 1: server } = new WebSocketPair()
    server.accept()
    server.addEventListener('message', ({ data }) => {
      const { from, to, frame } = JSON.parse(data as string) as Diverted
      const address = this.#findTap(from)?.self.address
      const tap = this.#findTap(to)
      if (address !== undefined && tap !== undefined) {
        sendTo(tap, { kind: 'signal', address, payload: encode(frame) })
      }
    })

    this.#accomplice = server
    return new Response(null, { status: 101, webSocket: client })
  }

  #findTap(peer: string): Tap | undefined {
    return [...this.#taps].findLast((tap) => tap.peer === peer)
  }

  #peerAtAddress(address: number): string | undefined {
    return [...this.#taps].findLast((tap) => tap.self.address === address)?.peer
  }
}

function sendTo(to: Tap, frame: Frame): void {
  try {
    to.outside.send(encode(frame))
  } catch {
    // The member has disconnected.
  }
}

function close(socket: WebSocket, code: number, reason: string): void {
  const isSendable = code === 1000 || (code >= 3000 && code <= 4999)
  try {
    socket.close(isSendable ? code : 1000, reason)
  } catch {
    // The socket was already closed.
  }
}
