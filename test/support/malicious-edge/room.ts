// A malicious room, which proxies frames between the members' sockets and an honest room in a
// separate object. In transit it can delay, duplicate, misdirect or modify them.

import { SignalingRoom } from '../../../durable-objects/core/signaling-room.ts'
import { fromBase64url } from '../../../protocol/core/base/encoding.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { JOIN_HEADER } from '../../../protocol/core/room/upgrade-headers.ts'
import { isBindingMessage } from '../../../protocol/core/webrtc/negotiation/binding.ts'
import { framesOf } from '../../../protocol/core/wire/batch.ts'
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
  overtaken: Frame | undefined
}

export class MaliciousRoom extends SignalingRoom {
  readonly #taps = new Set<Tap>()
  readonly #lies = new Map<string, string>()
  #order: Order = { do: 'nothing' }
  #accomplice: WebSocket | undefined

  override fetch(request: Request): Response | Promise<Response> {
    const { pathname, searchParams } = new URL(request.url)
    if (pathname === ACCOMPLICE_PATH) {
      return this.#conspire()
    }

    if (pathname === ORDERS_PATH) {
      this.#obey(JSON.parse(searchParams.get('order') ?? '') as Order)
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
        credentials: join.stay?.credentials.slice() ?? new Uint8Array(),
        metadata: metadata.slice(),
      },
      overtaken: undefined,
    }

    this.#taps.add(tap)
    const inside = this.#enter(tap, request)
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

  async #enter(tap: Tap, request: Request): Promise<WebSocket> {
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
        for (const frame of framesOf(new Uint8Array(data as ArrayBuffer))) {
          this.#carry(decode(frame), tap)
        }
      }
    })

    webSocket.addEventListener('close', ({ code, reason }) => close(tap.outside, code, reason))
    return webSocket
  }

  #carry(frame: Frame, to: Tap): void {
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
        const from = this.#at(frame.address)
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
        const { overtaken } = to
        to.overtaken = overtaken === undefined ? frame : undefined

        if (overtaken === undefined) {
          return
        }

        sendTo(to, frame)
        return sendTo(to, overtaken)
      }

      case 'misdeliver': {
        const other = this.#of(order.to)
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
    const lie = this.#lies.get(peerIdText(member.peer))
    return lie === undefined ? member : { ...member, peer: parsePeerId(lie) }
  }

  #obey(order: Order): void {
    const before = this.#order
    this.#order = order

    for (const tap of this.#taps) {
      if (tap.overtaken !== undefined) {
        sendTo(tap, tap.overtaken)
      }

      tap.overtaken = undefined
    }

    if (before.do === 'restart') {
      this.#restart(before, true)
    }

    if (order.do === 'restart') {
      this.#restart(order, false)
    }

    if (order.do === 'rename') {
      this.#lies.set(order.who, order.as)
    }
  }

  #restart({ who, recipient }: Extract<Order, { do: 'restart' }>, honestly: boolean): void {
    const of = this.#of(who)
    const to = this.#of(recipient)
    if (of === undefined || to === undefined) {
      return
    }

    const session = honestly ? of.self.session : crypto.getRandomValues(new Uint8Array(16))
    sendTo(to, { kind: 'joined', member: { ...of.self, session }, hello: new Uint8Array() })
  }

  #conspire(): Response {
    const { 0: client, 1: server } = new WebSocketPair()
    server.accept()
    server.addEventListener('message', ({ data }) => {
      const { from, to, frame } = JSON.parse(data as string) as Diverted
      const address = this.#of(from)?.self.address
      const tap = this.#of(to)
      if (address !== undefined && tap !== undefined) {
        sendTo(tap, { kind: 'signal', address, payload: encode(frame) })
      }
    })

    this.#accomplice = server
    return new Response(null, { status: 101, webSocket: client })
  }

  #of(peer: string): Tap | undefined {
    return [...this.#taps].findLast((tap) => tap.peer === peer)
  }

  #at(address: number): string | undefined {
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
  const sendable = code === 1000 || (code >= 3000 && code <= 4999)
  try {
    socket.close(sendable ? code : 1000, reason)
  } catch {
    // The socket was already closed.
  }
}
