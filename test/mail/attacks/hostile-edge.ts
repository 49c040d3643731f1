// A malicious edge. It issues passes and stores mail like an honest edge, except where a test makes
// it lie. It validates nothing that clients send, and can send arbitrary bytes on a mailbox socket.

import { createHash } from 'node:crypto'
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { Duplex } from 'node:stream'
import {
  CHALLENGE_BYTES,
  PROOF_OF_WORK_PUZZLES,
  SCOPE,
} from '../../../protocol/core/admission/limits.ts'
import type { Priority } from '../../../protocol/core/base/containers/priority-queue.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { nativeHash } from '../../../protocol/core/crypto/webcrypto.ts'
import { packMessages } from '../../../protocol/core/wire/batch.ts'
import {
  CLOSE_NORMAL,
  SUBPROTOCOL,
  WIRE_VERSION,
} from '../../../protocol/core/wire/frame-registry.ts'
import {
  joinBundle,
  readHead,
  splitPublication,
} from '../../../protocol/mail/crypto/prekey-publication.ts'
import {
  CURSOR_BYTES,
  encodeMail,
  type MailFrame,
  tryDecodeMail,
} from '../../../protocol/mail/frames.ts'
import {
  type PutRequest,
  tryDecodePutRequest,
  trySplitPutBatch,
} from '../../../protocol/mail/put-request.ts'
import { passFor, subjectOfRequest } from '../../support/clients/passes.ts'

export interface HostileEnvelope {
  readonly id: Uint8Array
  readonly priority: Priority
  readonly envelope: Uint8Array
}

export interface Answer {
  readonly status: number
  readonly body?: unknown
}

/**
 * Overrides for honest responses. If a function returns undefined, the edge responds honestly. If
 * it returns `never`, the edge does not respond at all.
 */
export interface Lies {
  put?(mailbox: string, request: PutRequest): Answer | 'never' | undefined
  draw?(mailbox: string, query: URLSearchParams): Answer | 'never' | undefined
  publish?(mailbox: string): Answer | 'never' | undefined
  /** If this function returns true, the edge sends neither `ready` nor the stored envelopes. */
  ownerSocket?(ownerSocket: MailboxSocket, box: Box): boolean
  /** Confirms every envelope without storing it. */
  forgets?: boolean
  /** The difficulty of the proof of work for a message. */
  bits?: number
}

export class Box {
  readonly id: string
  devices: string[] = []
  head: Uint8Array | undefined
  oneTime: Uint8Array[] = []
  envelopes: HostileEnvelope[] = []
  ownerSocket: MailboxSocket | undefined
  /** Number of envelopes that the owner acknowledged, on all its sockets. */
  taken = 0
  publications = 0
  draws = 0

  constructor(id: string) {
    this.id = id
  }
}

const hash = nativeHash(crypto.subtle as unknown as Subtle)

export class HostileEdge {
  readonly boxes = new Map<string, Box>()
  /**
   * All envelopes that were stored, in order. The `puts` counter below also includes refused
   * envelopes.
   */
  readonly put: (HostileEnvelope & { readonly mailbox: string })[] = []
  puts = 0
  homes = 0
  /** Number of endless responses that clients stopped reading. */
  brokenOff = 0
  lies: Lies = {}
  readonly #server: Server

  private constructor() {
    this.#server = createServer((request, response) => void this.#answer(request, response))
    this.#server.on('upgrade', (request, socket) => this.#upgrade(request, socket))
  }

  static async start(): Promise<HostileEdge> {
    const edge = new HostileEdge()
    await new Promise<void>((resolve) => edge.#server.listen(0, '127.0.0.1', resolve))
    return edge
  }

  get url(): string {
    const address = this.#server.address()
    return `http://127.0.0.1:${typeof address === 'object' && address !== null ? address.port : 0}`
  }

  stop(): void {
    for (const { ownerSocket } of this.boxes.values()) {
      ownerSocket?.drop()
    }

    this.#server.closeAllConnections()
    this.#server.close()
  }

  box(id: string): Box {
    const box = this.boxes.get(id) ?? new Box(id)
    this.boxes.set(id, box)
    return box
  }

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const chunks: Buffer[] = []
    for await (const chunk of request) {
      chunks.push(chunk as Buffer)
    }

    const url = new URL(request.url ?? '/', 'http://edge')
    const answer = await this.#handle(
      request.method ?? 'GET',
      url,
      new Uint8Array(Buffer.concat(chunks)),
    )

    if (answer === 'never') {
      return
    }

    const { status, body } = answer
    if (body === ENDLESS) {
      return this.#talks(response)
    }

    response
      .writeHead(status)
      .end(body === undefined || typeof body === 'string' ? body : JSON.stringify(body))
  }

  async #handle(method: string, url: URL, body: Uint8Array): Promise<Answer | 'never'> {
    const [, , what, id = '', rest] = url.pathname.split('/')
    if (what === 'bootstrap') {
      return { status: 200, body: this.#bootstrap() }
    }

    if (what === 'passes') {
      return { status: 200, body: { pass: await passFor(await subjectOfRequest(body)) } }
    }

    if (what !== 'mailboxes') {
      return { status: 404 }
    }

    const box = this.box(id)
    if (method === 'POST' && rest === 'messages') {
      return this.#putBatch(box, body)
    }

    if (method === 'PUT' && rest === 'prekeys') {
      return this.lies.publish?.(id) ?? publish(box, body)
    }

    if (method === 'PUT') {
      return { status: 204 }
    }

    if (rest === 'devices') {
      return { status: 200, body: { devices: box.devices, version: 'first' } }
    }

    return this.#draw(box, url.searchParams)
  }

  #talks(response: ServerResponse): void {
    response.writeHead(200)
    const more = () => {
      while (!response.destroyed && response.write('x'.repeat(65_536))) {}
    }
    response.on('drain', more)
    response.on('close', () => this.brokenOff++)
    more()
  }

  #bootstrap() {
    const version = { software: '1', wire: WIRE_VERSION }
    const challenge = toBase64url(challengeOf(SCOPE.pass, 1))
    return { version, network: 'default', iceServers: [], challenge, limits: {} }
  }

  /**
   * A lie about the first envelope becomes the response. A lie about a later one ends the batch, as
   * a refusal would.
   */
  async #putBatch(box: Box, body: Uint8Array): Promise<Answer | 'never'> {
    const stored: { id: string }[] = []
    for (const request of trySplitPutBatch(body) ?? []) {
      const answer = await this.#put(box, request)
      if (answer instanceof Uint8Array) {
        stored.push({ id: toBase64url(answer) })
      } else if (stored.length === 0 || answer === 'never') {
        return answer
      } else {
        break
      }
    }

    return { status: 201, body: { stored } }
  }

  /** Returns the envelope's id if it was stored. */
  async #put(box: Box, body: Uint8Array): Promise<Uint8Array | Answer | 'never'> {
    this.puts++

    const request = tryDecodePutRequest(body)
    if (request === undefined) {
      return { status: 400, body: { error: { code: 'malformed' } } }
    }

    const lie = this.lies.put?.(box.id, request)
    if (lie !== undefined) {
      return lie
    }

    const item = await storedEnvelopeOf(request.envelope, request.priority)
    if (this.lies.forgets !== true) {
      this.put.push({ ...item, mailbox: box.id })
      box.envelopes.push(item)
      box.ownerSocket?.envelopes([item])
    }

    return item.id
  }

  #draw(box: Box, query: URLSearchParams): Answer | 'never' {
    box.draws++

    const lie = this.lies.draw?.(box.id, query)
    if (lie !== undefined) {
      return lie
    }

    if (box.head === undefined) {
      return { status: 404, body: { error: { code: 'no-such-mailbox' } } }
    }

    return this.drawn(
      query.has('challenge') ? undefined : joinBundle(box.head, box.oneTime.shift()),
    )
  }

  drawn(bundle: Uint8Array | undefined): Answer {
    const challenge = toBase64url(challengeOf(SCOPE.mail, this.lies.bits ?? 1))
    return {
      status: 200,
      body: { bundle: bundle === undefined ? null : toBase64url(bundle), challenge },
    }
  }

  #upgrade(request: IncomingMessage, socket: Duplex): void {
    const url = new URL(request.url ?? '/', 'http://edge')
    if (url.pathname === '/v1/rooms/probe') {
      answerProbe(request, socket)
      return
    }

    const id = url.pathname.split('/')[3] ?? ''
    this.homes++

    const box = this.box(id)
    const ownerSocket = new MailboxSocket(request, socket, (ids) => {
      box.taken += ids.length
      const gone = new Set(ids)
      box.envelopes = box.envelopes.filter((item) => !gone.has(toBase64url(item.id)))
    })

    box.ownerSocket = ownerSocket
    box.devices = url.searchParams.getAll('device')

    if (this.lies.ownerSocket?.(ownerSocket, box) === true) {
      return
    }

    ownerSocket.ready(
      box.envelopes.length,
      box.oneTime.length,
      box.head && readHead(box.head)?.publicKey,
    )

    ownerSocket.envelopes(box.envelopes)
  }
}

/**
 * Answers the test WebSocket that a client opens after a socket has failed in silence. Without a
 * message on it, the client would switch to an HTTP tunnel, which this edge does not have.
 */
function answerProbe(request: IncomingMessage, socket: Duplex): void {
  const probe = new MailboxSocket(request, socket, () => {})
  probe.sends(Uint8Array.of(0))
  probe.closes(CLOSE_NORMAL)
}

/** Stands for an endless response body: the edge sends data until the client stops reading. */
export const ENDLESS = 'endless'

export class MailboxSocket {
  /** The ids that the owner acknowledged, in base64url. */
  readonly acked: string[] = []
  closed = false
  readonly #socket: Duplex
  #received = Buffer.alloc(0)

  constructor(request: IncomingMessage, socket: Duplex, ack: (ids: readonly string[]) => void) {
    this.#socket = socket
    const key = `${request.headers['sec-websocket-key']}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`

    // A client fails the handshake if the response names a subprotocol that it did not offer.
    const hasOffer = request.headers['sec-websocket-protocol'] !== undefined
    const subprotocolHeader = hasOffer ? `Sec-WebSocket-Protocol: ${SUBPROTOCOL}\r\n` : ''
    socket.write(
      'HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n' +
        `Sec-WebSocket-Accept: ${createHash('sha1').update(key).digest('base64')}\r\n` +
        `${subprotocolHeader}\r\n`,
    )

    socket.on('data', (chunk: Buffer) => {
      this.#received = Buffer.concat([this.#received, chunk])
      for (const message of this.#messages()) {
        const frame = tryDecodeMail(message)
        if (frame?.kind !== 'ack') {
          continue
        }

        const ids = frame.ids.map(toBase64url)
        this.acked.push(...ids)
        ack(ids)
      }
    })

    socket.on('close', () => {
      this.closed = true
    })
    socket.on('error', () => {}) // Handling the close event that follows is enough.
  }

  ready(stored: number, oneTimeLeft: number, signedPrekey?: Uint8Array): void {
    const frames = [
      encodeMail({
        kind: 'ready',
        version: WIRE_VERSION,
        keepAliveMs: 25_000,
        stored,
        oneTimeLeft,
      }),
    ]

    if (signedPrekey !== undefined) {
      frames.push(encodeMail({ kind: 'signedPrekey', publicKey: signedPrekey }))
    }

    for (const message of packMessages(frames)) {
      this.sends(message)
    }
  }

  envelopes(envelopes: readonly HostileEnvelope[]): void {
    for (const { id, priority, envelope } of envelopes) {
      this.says({
        kind: 'envelope',
        id,
        priority,
        storedAtMs: 1,
        cursor: new Uint8Array(CURSOR_BYTES),
        envelope,
      })
    }
  }

  says(frame: MailFrame): void {
    this.sends(encodeMail(frame))
  }

  sends(bytes: Uint8Array): void {
    const head = Buffer.alloc(bytes.length < 126 ? 2 : bytes.length < 65_536 ? 4 : 10)
    head[0] = 0x82

    if (head.length === 2) {
      head[1] = bytes.length
    } else if (head.length === 4) {
      head[1] = 126
      head.writeUInt16BE(bytes.length, 2)
    } else {
      head[1] = 127
      head.writeBigUInt64BE(BigInt(bytes.length), 2)
    }

    if (!this.closed) {
      this.#socket.write(Buffer.concat([head, bytes]))
    }
  }

  closes(code: number): void {
    const body = Buffer.alloc(2)
    body.writeUInt16BE(code)
    this.#socket.end(Buffer.concat([Buffer.of(0x88, 2), body]))
  }

  drop(): void {
    this.#socket.destroy()
  }

  /**
   * Returns the received messages. Clients mask their frames, and do not fragment messages this
   * small.
   */
  *#messages(): Generator<Uint8Array> {
    for (;;) {
      const data = this.#received
      if (data.length < 2) {
        return
      }

      const short = (data[1] as number) & 0x7f
      const at = short < 126 ? 2 : short === 126 ? 4 : 10
      if (data.length < at) {
        return
      }

      const length =
        short < 126 ? short : short === 126 ? data.readUInt16BE(2) : Number(data.readBigUInt64BE(2))
      if (data.length < at + 4 + length) {
        return
      }

      const mask = data.subarray(at, at + 4)
      this.#received = data.subarray(at + 4 + length)

      const opcode = (data[0] as number) & 0x0f
      const body = data.subarray(at + 4, at + 4 + length)

      if (opcode === 8) {
        this.#socket.end()
      }

      if (opcode === 2) {
        yield Uint8Array.from(body, (byte, i) => byte ^ (mask[i % 4] as number))
      }
    }
  }
}

export async function storedEnvelopeOf(
  envelope: Uint8Array,
  priority: Priority = 'normal',
): Promise<HostileEnvelope> {
  return { id: (await hash.sha256(envelope)).slice(0, 16), priority, envelope: envelope.slice() }
}

function publish(box: Box, body: Uint8Array): Answer {
  const split = splitPublication(body)
  if (split === undefined) {
    return { status: 400 }
  }

  box.publications++
  box.head = split.head
  box.oneTime = [...split.oneTime]

  return { status: 200, body: { oneTime: box.oneTime.length } }
}

function challengeOf(scope: number, bits: number): Uint8Array {
  const challenge = new Uint8Array(CHALLENGE_BYTES)
  challenge.set([scope, bits, PROOF_OF_WORK_PUZZLES], 4)
  new DataView(challenge.buffer).setUint32(0, Date.now() / 1_000)

  return challenge
}
