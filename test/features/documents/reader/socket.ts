// Gets a pass, and downloads a document over its socket. The downloaded data is not trusted until
// verify.ts has checked it.

import { randomBytes } from 'node:crypto'
import { on } from 'node:events'
import { fieldsOf, join, type Member, sha256, uint, zeros } from './crypto.ts'
import { type Entry, KIND, parseEntry, type StoredDocument } from './verify.ts'

export const NETWORK = 'default'
const FRAME = {
  read: 0x80,
  append: 0x81,
  download: 0x83,
  downloadCheckpoint: 0x85,
  page: 0x90,
  denied: 0x91,
  result: 0x92,
}
const FLAG = { last: 1, restart: 2 }

/** Requests a pass as a first-time visitor does, without a proof of work. */
async function passOf(edge: string, member: Member): Promise<string> {
  const sized = (text: string) => join(uint(2, Buffer.byteLength(text)), text)
  const audience = sha256('waypost/1 audience', sized(new URL(edge).origin), sized(NETWORK))
  const challenge = join(
    uint(4, Math.floor(Date.now() / 1_000)),
    Uint8Array.of(3, 0, 16, 0),
    randomBytes(24),
  )

  const signature = member.sign('waypost/1 pass', join(challenge, audience))
  const body = join(challenge, zeros(64), member.signingKey, signature)
  const answer = await fetch(`${edge}/v1/passes?network=${NETWORK}`, { method: 'POST', body })
  if (!answer.ok) {
    throw new Error(`the edge refused to issue a pass: ${await answer.text()}`)
  }

  return ((await answer.json()) as { pass: string }).pass
}

/** Returns a function that waits for the next frame of a type. */
function receiverOf(socket: WebSocket) {
  socket.binaryType = 'arraybuffer'
  const messages = on(socket, 'message', { close: ['close'] })
  let closeReason = ''
  socket.onclose = ({ reason }) => {
    closeReason = reason
  }

  return async (wanted: number) => {
    for (;;) {
      const { done, value } = await messages.next()
      if (done) {
        throw new Error(`the edge closed the socket: ${closeReason}`)
      }

      const fields = fieldsOf(Buffer.from(value[0].data))
      const [type, number] = [fields.number(1), fields.number(4)]
      if (type === FRAME.denied) {
        throw new Error('the edge does not know this key')
      }

      if (type === FRAME.result && number !== 0) {
        throw new Error(`the edge responded with result code ${number}`)
      }

      if (type === wanted) {
        return fields
      }
    }
  }
}

function urlOf(edge: string, id: Buffer): string {
  return `${edge.replace('http', 'ws')}/v1/documents/${id.toString('base64url')}?network=${NETWORK}`
}

function subprotocolsOf(pass: string, firstRead: Buffer): string[] {
  return ['waypost.1', `waypost.pass.${pass}`, `waypost.read.${firstRead.toString('base64url')}`]
}

const frame = (type: number, number: number, ...payload: Buffer[]) =>
  join(uint(1, type), uint(4, number), ...payload)

/** The part of a document that has been downloaded, and the position from which to read on. */
class PageReader {
  readonly stored: StoredDocument
  /** The number of the last entry that the checkpoint covers. */
  base = 0
  #seq = 0
  #digest: Buffer = zeros(32)
  readonly #accessKey: Buffer

  constructor(id: Buffer, { accessKey }: Member) {
    this.stored = { id, acl: [], log: [], blobs: new Map() }
    this.#accessKey = accessKey
  }

  /** Returns the frame that requests the next page. */
  request() {
    const position = [uint(4, this.base), uint(4, this.#seq), this.#digest]
    return frame(FRAME.read, 0, this.#accessKey, uint(2, this.stored.acl.length), ...position)
  }

  add(page: ReturnType<typeof fieldsOf>): { isLast: boolean; hasAcl: boolean } {
    const { stored } = this
    const flags = page.number(1)
    const version = page.number(2)
    page.take(32 + 2)

    const after = page.number(4)
    const entries = () => page.list(() => parseEntry(stored.id, page.take(page.number(4))))
    stored.acl.push(...entries())

    const encodedCheckpoint = page.take(page.number(4))
    const log = entries()

    if (encodedCheckpoint.length > 0) {
      this.#restartFrom(parseEntry(stored.id, encodedCheckpoint))
    } else if (flags & FLAG.restart) {
      throw new Error('the order of entries at the edge changed during the download')
    }

    if (log.length > 0 && after !== this.#seq) {
      throw new Error(`a page begins after entry ${after}, not ${this.#seq}`)
    }

    for (const entry of log) {
      this.#seq++
      this.#digest = sha256(this.#digest, entry.hash)
    }

    stored.log.push(...log)
    return { isLast: (flags & FLAG.last) !== 0, hasAcl: stored.acl.length >= version }
  }

  #restartFrom(checkpoint: Entry): void {
    this.stored.checkpoint = checkpoint
    this.stored.log = []

    this.base = checkpoint.body.readUInt32BE(36)
    this.#seq = this.base
    this.#digest = checkpoint.body.subarray(40)
  }
}

export async function openSocket(edge: string, id: Buffer, member: Member, room?: string) {
  const reader = new PageReader(id, member)
  const { stored } = reader

  const pass = await passOf(edge, member)
  const url = new URL(urlOf(edge, id))
  if (room !== undefined) {
    url.searchParams.set('room', room)
  }

  const socket = new WebSocket(url, subprotocolsOf(pass, reader.request()))
  const next = receiverOf(socket)
  const readPage = async () => reader.add(await next(FRAME.page))

  async function download(number: number, { kind, body }: Entry): Promise<void> {
    const type = kind === KIND.checkpoint ? FRAME.downloadCheckpoint : FRAME.download
    const parts: Buffer[] = []
    while (parts.length * 128 * 1024 < body.readUInt32BE(32)) {
      socket.send(frame(type, number, uint(4, parts.length)))
      parts.push((await next(FRAME.result)).take())
    }

    stored.blobs.set(body.toString('hex', 0, 32), Buffer.concat(parts))
  }

  return {
    async readAcl(): Promise<StoredDocument> {
      while (!(await readPage()).hasAcl) {
        socket.send(reader.request())
      }

      return stored
    },
    async readAll(): Promise<StoredDocument> {
      while (!(await readPage()).isLast) {
        socket.send(reader.request())
      }

      // One more read makes the edge compare our digest of the log with its own.
      do {
        socket.send(reader.request())
      } while (!(await readPage()).isLast)

      if (stored.checkpoint !== undefined) {
        await download(reader.base, stored.checkpoint)
      }

      for (const [index, entry] of stored.log.entries()) {
        if (entry.kind === KIND.largeEdit) {
          await download(reader.base + index + 1, entry)
        }
      }

      return stored
    },
    async append(entry: Buffer): Promise<void> {
      socket.send(frame(FRAME.append, 0, entry))
      await next(FRAME.result)
    },
    [Symbol.dispose]: () => socket.close(),
  }
}
