// Implements the tasks with which an always-on peer keeps copies of shared documents and DHT
// content, within its disk limit. tasks.ts starts each task, and starts it again when it is over.
// The peer's admins can add such tasks while it runs. Their requests are stored on disk, so that
// they survive a restart.

import { CID } from 'multiformats/cid'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { DAY_MS, HOUR_MS } from '../../../protocol/core/base/units.ts'
import { extendDht, requireDht } from '../../dht/index.ts'
import { openPrivateDocument, type SharedDocument } from '../../features/documents/index.ts'
import { encodeStateAsUpdate } from '../../features/documents/internals.ts'
import { type FeatureHost, getFeatureHost, leaseClockMs, type Waypost } from '../../host/index.ts'
import type { KeepRequest } from './api.ts'
import { MB } from './limits.ts'
import { type RunningTask, type Task, type Tasks, taskTitle } from './tasks.ts'

/** The DHT keeps content for seven days, so the peer stores it again well before then. */
const CONTENT_RENEW_MS = DAY_MS
/**
 * Maximum size of a content item. The size is limited because the whole download is held in memory.
 */
const CONTENT_MB_MAX = 128
const CONTENT_TIMEOUT_MS = HOUR_MS
/**
 * Maximum number of tasks that a peer accepts. Each open document needs its own socket to the edge.
 */
const TASKS_MAX = 500

const REQUESTS_PREFIX = 'requests/'

export class StorageTasks {
  readonly #waypost: Waypost
  readonly #host: FeatureHost
  readonly #tasks: Tasks
  readonly #bytesMax: number
  /**
   * The last known size of each document. A document that has outgrown the limit is reopened only
   * when it fits again.
   */
  readonly #documentBytes = new Map<string, number>()
  /**
   * Content is downloaded one item at a time, so that each download sees how much space is really
   * left.
   */
  readonly #downloads = new SerialQueue()

  constructor(waypost: Waypost, host: FeatureHost, tasks: Tasks, bytesMax: number) {
    this.#waypost = waypost
    this.#host = host
    this.#tasks = tasks
    this.#bytesMax = bytesMax

    // Give the DHT twice the limit, because content from an earlier run's tasks stays in its store
    // until that content expires.
    extendDht(waypost, { storedBytesMax: 2 * bytesMax })
  }

  /** Resumes the requests that earlier runs stored. */
  async restore(): Promise<void> {
    for (const [, bytes] of await this.#host.storage.list(REQUESTS_PREFIX)) {
      const request: KeepRequest = JSON.parse(new TextDecoder().decode(bytes))
      this.#tasks.add(this.createTask(request))
    }
  }

  /** Handles an admin's request, and resolves once it has been written to disk. */
  async handleRequest(request: KeepRequest): Promise<void> {
    const task = this.createTask(request)
    const key = REQUESTS_PREFIX + taskTitle(task)

    if (request.keep === false) {
      // Committing undefined deletes the key.
      await this.#host.storage.commit(new Map([[key, undefined]]))
      return this.#tasks.remove(task)
    }

    if (this.#tasks.size >= TASKS_MAX) {
      throw new RangeError(`the peer has ${TASKS_MAX} tasks, which is the limit`)
    }

    const stored =
      'document' in request ? { document: request.document } : { content: request.content }
    await this.#host.storage.commit(new Map([[key, Buffer.from(JSON.stringify(stored))]]))
    this.#tasks.add(task)
  }

  createTask(request: KeepRequest): Task {
    const item = parseKeepRequest(request)
    const { kind, name } = item

    if (item.kind === 'document') {
      return { kind, name, start: () => this.#keepDocument(item.invite, name) }
    }

    return { kind, name, start: () => this.#downloads.run(() => this.#keepContent(name)) }
  }

  #bytesOfOtherTasks(name: string): number {
    const others = this.#tasks.status.filter((task) => task.name !== name)
    return others.reduce((sum, task) => sum + task.bytes, 0)
  }

  /** Returns undefined if the task may use this many bytes. */
  #findSpaceError(name: string, bytes: number): WaypostError | undefined {
    const used = this.#bytesOfOtherTasks(name)
    if (used + bytes <= this.#bytesMax) {
      return undefined
    }

    const problem = `${used} bytes are in use, and ${bytes} more would exceed the limit of ${this.#bytesMax / MB} MB`
    return new WaypostError('too-large', problem, { hint: 'Raise --disk-mb.' })
  }

  /** Opens a document, which stays in sync until it is deleted, closed to us, or too large. */
  async #keepDocument(inviteUrl: string, name: string): Promise<RunningTask> {
    // A document that we have never measured needs at least one free byte.
    const spaceError = this.#findSpaceError(name, this.#documentBytes.get(name) ?? 1)
    if (spaceError !== undefined) {
      throw spaceError
    }

    const document = await openPrivateDocument(this.#waypost, inviteUrl, {
      timeoutMs: DEFAULT_TIMEOUT_MS,
    }).ready

    // Failures are counted under the feature that had them, so this needs that feature's host.
    const { report } = getFeatureHost(this.#waypost, 'documents')
    const kept = new KeptDocument(document, {
      fits: (bytes) => this.#bytesOfOtherTasks(name) + bytes <= this.#bytesMax,
      onMeasured: (bytes) => this.#documentBytes.set(name, bytes),
      onCloseFailed: report.failure('closing a document'),
    })

    if (document.error?.code === 'removed') {
      await kept.stop()
      throw new Error('an admin of the document has removed this peer')
    }

    return kept
  }

  /** Downloads content and provides it to others. The task ends when it is time to renew it. */
  async #keepContent(cid: string): Promise<RunningTask> {
    const dht = requireDht(this.#waypost)
    const download = new AbortController()

    // The size is known only once the download has begun, so the progress callback checks it.
    const onProgress = (_: number, { total = 0 }: { readonly total: number | undefined }) => {
      const error =
        total > CONTENT_MB_MAX * MB
          ? new RangeError(`a content item must not exceed ${CONTENT_MB_MAX} MB`)
          : this.#findSpaceError(cid, total)
      if (error !== undefined) {
        download.abort(error)
      }
    }

    const { signal } = download
    const { length } = await dht
      .get(cid, { provide: true, onProgress, signal, timeoutMs: CONTENT_TIMEOUT_MS })
      .catch((error) => {
        throw signal.reason ?? error
      })

    // Unlike a monotonic clock, this one also counts the time that the machine has slept.
    const renewAtMs = leaseClockMs() + CONTENT_RENEW_MS
    return {
      check: () => (leaseClockMs() >= renewAtMs ? 'over' : 'running'),
      bytes: () => length,
      stop: () => dht.forget(cid),
    }
  }
}

interface KeptDocumentOptions {
  /** Returns true if the peer has room for a document of this size. */
  fits(bytes: number): boolean
  onMeasured(bytes: number): void
  /**
   * Closing fails if changes could not be saved, for example on a full disk. That is only worth a
   * report, because this peer makes no edits of its own, and the members still have theirs.
   */
  onCloseFailed(error: unknown): void
}

/** The task is over once the document is deleted, has removed this peer, or no longer fits. */
class KeptDocument implements RunningTask {
  readonly #document: SharedDocument
  readonly #options: KeptDocumentOptions
  /** Measuring means encoding the whole document, so we keep the result until the next change. */
  #measuredBytes: number | undefined
  #isOver = false

  constructor(document: SharedDocument, options: KeptDocumentOptions) {
    this.#document = document
    this.#options = options

    document.doc.on('update', () => {
      this.#measuredBytes = undefined
    })
  }

  bytes(): number {
    if (this.#measuredBytes === undefined) {
      this.#measuredBytes = encodeStateAsUpdate(this.#document.doc).length
      this.#options.onMeasured(this.#measuredBytes)
    }

    return this.#measuredBytes
  }

  /** Also closes the document, because a task that is over is restarted without being stopped. */
  check(): 'running' | 'over' {
    if (!this.#isOver && !this.#canBeKept()) {
      this.#isOver = true
      void this.stop()
    }

    return this.#isOver ? 'over' : 'running'
  }

  async stop(): Promise<void> {
    await this.#document.close().catch(this.#options.onCloseFailed)
  }

  #canBeKept(): boolean {
    const code = this.#document.error?.code
    const hasLostAccess = code === 'removed' || code === 'deleted'
    return !hasLostAccess && this.#options.fits(this.bytes())
  }
}

// ---- requests, from the peer's options, from one of its admins, or from its disk ----------------

const DOCUMENT_ID_BYTES = 32
/**
 * Matches the end of a document's URL, which is in base64url. An invite has 86 to 598 characters:
 * the document's id and a secret of 32 bytes each, and a name of up to 384 bytes. The id alone has
 * 43 characters, and is enough to name a document, for example to stop keeping it.
 */
const INVITE_FRAGMENT = /#waypost=([\w-]{86,598}|[\w-]{43})$/

type KeptItem =
  /** The name is logged, so it has only the document's id and not the invite's secret. */
  | { readonly kind: 'document'; readonly name: string; readonly invite: string }
  /** The name is the content's CID. */
  | { readonly kind: 'content'; readonly name: string }

/** Parses a request. Throws a TypeError if it names neither a document nor content. */
export function parseKeepRequest(request: KeepRequest): KeptItem {
  // The request may be a message from a peer, so its type cannot be trusted.
  const { document, content } = (request ?? {}) as Record<string, unknown>
  if (typeof document === 'string') {
    return parseInvite(document)
  }

  try {
    return { kind: 'content', name: CID.parse(content as string).toString() }
  } catch (cause) {
    throw new TypeError('expected the invite URL of a document, or a CID from dht.put()', { cause })
  }
}

function parseInvite(url: string): KeptItem {
  const [fragment, encoded] = INVITE_FRAGMENT.exec(url.trim()) ?? []
  if (fragment === undefined || encoded === undefined) {
    throw new TypeError(
      "a document needs an invite URL from members.invite('read'), which ends in #waypost= and a secret",
    )
  }

  const documentId = Buffer.from(encoded, 'base64url').toString('base64url', 0, DOCUMENT_ID_BYTES)
  return { kind: 'document', name: `#waypost=${documentId}`, invite: fragment }
}
