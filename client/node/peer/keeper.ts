// The duties that need the disk: documents and content, and the requests of admins to keep them.

import { CID } from 'multiformats/cid'
import { encodeStateAsUpdate } from 'yjs'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { type FeatureHost, leaseClockMs, type Waypost } from '../../core/index.ts'
import { extendDht, openDht } from '../../dht/index.ts'
import { openDocument } from '../../documents/index.ts'
import type { KeepRequest } from './api.ts'
import { type Duties, type Duty, type RunningDuty, titleOf } from './duties.ts'
import { CONTENT_MB_MAX, CONTENT_RENEW_MS, CONTENT_TIMEOUT_MS, DUTIES_MAX, MB } from './limits.ts'

const FOLDER = 'requests/'
/** The id of a document, and the secret of an invitation. */
const LINK = /#waypost=([\w-]{86}|[\w-]{43})$/

export class Keeper {
  readonly #waypost: Waypost
  readonly #host: FeatureHost
  readonly #duties: Duties
  readonly #bytesMax: number
  /** The last known sizes of documents. One that outgrew the limit is opened again only when it fits. */
  readonly #documentBytes = new Map<string, number>()
  /** Content is fetched one after the other, so that each sees the space that is left. */
  #fetching: Promise<unknown> = Promise.resolve()

  constructor(waypost: Waypost, host: FeatureHost, duties: Duties, bytesMax: number) {
    this.#waypost = waypost
    this.#host = host
    this.#duties = duties
    this.#bytesMax = bytesMax
    // Content of duties that an earlier run had stays in the store until it expires.
    extendDht(waypost, { storedBytesMax: 2 * bytesMax })
  }

  /** Takes up the requests of earlier runs. */
  async restore(): Promise<void> {
    for (const [, bytes] of await this.#host.storage.list(FOLDER))
      this.#duties.add(this.dutyOf(JSON.parse(new TextDecoder().decode(bytes))))
  }

  /** Resolves when the request is on the disk. */
  async request(request: KeepRequest): Promise<void> {
    const duty = this.dutyOf(request)
    const key = FOLDER + titleOf(duty)
    if (request.keep === false) {
      await this.#host.storage.commit(new Map([[key, undefined]]))
      return this.#duties.remove(duty)
    }
    if (this.#duties.size >= DUTIES_MAX) throw new RangeError(`the peer has ${DUTIES_MAX} duties already`)
    const stored = 'document' in request ? { document: request.document } : { content: request.content }
    await this.#host.storage.commit(new Map([[key, Buffer.from(JSON.stringify(stored))]]))
    this.#duties.add(duty)
  }

  dutyOf(request: KeepRequest): Duty {
    const { kind, name, value } = checkRequest(request)
    return {
      kind,
      name,
      start: () => (kind === 'document' ? this.#keepDocument(value, name) : this.#inTurn(value)),
    }
  }

  #usedBesides(name: string): number {
    return this.#duties.status.reduce((sum, duty) => sum + (duty.name === name ? 0 : duty.bytes), 0)
  }

  #checkSpace(name: string, bytes: number): void {
    const used = this.#usedBesides(name)
    if (used + bytes <= this.#bytesMax) return
    const problem = `${used} bytes are kept, and ${bytes} more exceed the limit of ${this.#bytesMax / MB} MB`
    throw new WaypostError('too-large', problem, { hint: 'Raise --disk-mb.' })
  }

  async #keepDocument(link: string, name: string): Promise<RunningDuty> {
    this.#checkSpace(name, this.#documentBytes.get(name) ?? 1)
    const document = await openDocument(this.#waypost, link)
    if (document.problem === 'removed') {
      await document.close()
      throw new Error('an admin of the document has removed this peer')
    }
    let hasChanged = true
    document.doc.on('update', () => {
      hasChanged = true
    })
    const bytes = () => {
      if (hasChanged) this.#documentBytes.set(name, encodeStateAsUpdate(document.doc).length)
      hasChanged = false
      return this.#documentBytes.get(name) ?? 0
    }
    let isOver = false
    return {
      isOver: () => {
        isOver ||= document.problem === 'removed' || this.#usedBesides(name) + bytes() > this.#bytesMax
        if (isOver) void document.close()
        return isOver
      },
      bytes,
      stop: () => document.close(),
    }
  }

  #inTurn(cid: string): Promise<RunningDuty> {
    const keeping = this.#fetching.then(() => this.#keepContent(cid))
    this.#fetching = keeping.catch(() => {}) // The duty gets the error.
    return keeping
  }

  async #keepContent(cid: string): Promise<RunningDuty> {
    const dht = openDht(this.#waypost)
    const tooLarge = new AbortController()
    const limits = { signal: tooLarge.signal, timeoutMs: CONTENT_TIMEOUT_MS }
    const onProgress = ({ total = 0 }: { readonly total: number | undefined }) => {
      try {
        if (total > CONTENT_MB_MAX * MB) throw new RangeError(`one content has at most ${CONTENT_MB_MAX} MB`)
        this.#checkSpace(cid, total)
      } catch (error) {
        tooLarge.abort(error)
      }
    }
    const { length } = await dht.get(cid, { provide: true, onProgress, ...limits }).catch((error) => {
      throw tooLarge.signal.reason ?? error
    })
    const renewAtMs = leaseClockMs() + CONTENT_RENEW_MS
    return { isOver: () => leaseClockMs() >= renewAtMs, bytes: () => length, stop: () => dht.forget(cid) }
  }
}

/** Throws if the request names no document and no content. */
export function checkRequest(request: KeepRequest) {
  const { document, content } = (request ?? {}) as { readonly document?: unknown; readonly content?: unknown }
  if (typeof document === 'string') {
    const [value, token] = LINK.exec(document.trim()) ?? []
    if (value === undefined || token === undefined)
      throw new TypeError(
        "a document needs a link from members.invite('read'), which ends in #waypost= and a secret",
      )
    const id = Buffer.from(token, 'base64url').toString('base64url', 0, 32)
    return { kind: 'document', name: `#waypost=${id}`, value } as const
  }
  try {
    const cid = CID.parse(content as string).toString()
    return { kind: 'content', name: cid, value: cid } as const
  } catch {
    throw new TypeError('expected the link of a document, or a CID of content from dht.put()')
  }
}
