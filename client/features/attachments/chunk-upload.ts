// Encrypts a file chunk by chunk, and uploads those chunks, several at a time.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { LABEL_LENGTH_MAX } from '../../../protocol/core/base/file-labels.ts'
import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { SIZES, type Suite } from '../../../protocol/core/crypto/suite.ts'
import { ChunkCipher, END_OF_CHAIN } from '../../../protocol/features/attachments/crypto/chunks.ts'
import {
  ATTACHMENT_ID_BYTES,
  CHUNK_BYTES,
  CHUNK_OVERHEAD_BYTES,
  chunkCount,
} from '../../../protocol/features/attachments/limits.ts'
import type { AttachmentAddress } from '../../../protocol/features/attachments/reference.ts'
import { FILE_COMPLETE_STATUS } from '../../../protocol/features/attachments/service.ts'
import { WINDOW_CHUNKS_MAX } from '../../../protocol/features/attachments/window.ts'
import type { FeatureHost } from '../../host/index.ts'
import type { Attachment } from './api.ts'
import { type AttachmentRequest, getWindow, type OwningDocument, sendChange } from './requests.ts'

/** The fields of a reference that say where the edge stores the attachment. */
export interface ReferenceAddress {
  readonly id: string
  readonly document?: string
  readonly room?: string
}

export function newAttachmentId(suite: Suite): string {
  return toBase64url(suite.random(ATTACHMENT_ID_BYTES))
}

/**
 * Encrypts one file, as often as needed, and with the same result each time. So a file whose upload
 * was interrupted can be queued on the device, and the edge need not store any chunk twice.
 */
export class FileSealer {
  readonly file: Blob
  readonly address: ReferenceAddress
  readonly #suite: Suite
  readonly #key: Uint8Array
  /** The hashes of the chunks that we have passed on, by their index. */
  readonly #hashes = new Map<number, Uint8Array>()

  constructor(
    suite: Suite,
    file: Blob,
    address: ReferenceAddress = { id: newAttachmentId(suite) },
  ) {
    this.file = file
    this.address = address
    this.#suite = suite
    this.#key = suite.random(SIZES.aeadKey)
  }

  /**
   * Passes each encrypted chunk to `onChunk`, and resolves to the reference. A chunk contains the
   * hash of the next one, so the last chunk comes first.
   */
  async seal(onChunk: (index: number, sealed: Uint8Array) => unknown): Promise<Attachment> {
    const { file } = this
    const cipher = await ChunkCipher.create(this.#suite, this.#key, file.size)
    let nextHash = END_OF_CHAIN

    for (let index = chunkCount(file.size) - 1; index >= 0; index--) {
      const start = index * CHUNK_BYTES
      const bytes = new Uint8Array(await file.slice(start, start + CHUNK_BYTES).arrayBuffer())
      const { sealed, hash } = await cipher.seal(index, { bytes, nextHash })
      this.#requireUnchanged(index, hash)

      await onChunk(index, sealed)
      nextHash = hash
    }

    return {
      name: ((file as Partial<File>).name ?? '').slice(0, LABEL_LENGTH_MAX),
      type: file.type.slice(0, LABEL_LENGTH_MAX),
      size: file.size,
      ...this.address,
      key: toBase64url(this.#key),
      hash: toBase64url(nextHash),
    }
  }

  /** A chunk's nonce is its index, so two different chunks with one index must never get out. */
  #requireUnchanged(index: number, hash: Uint8Array): void {
    const earlierHash = this.#hashes.get(index) ?? hash
    if (!equalBytes(earlierHash, hash)) {
      throw new WaypostError('damaged', 'the file has changed while it was being read', {
        hint: 'Attach the file again.',
      })
    }

    this.#hashes.set(index, hash)
  }
}

export interface Upload {
  readonly address: AttachmentAddress
  readonly size: number
  readonly document: OwningDocument | undefined
  readonly signal: AbortSignal
  readonly ttlMs?: number | undefined
  /** True if the caller queues the file on this device when the edge is out of reach. */
  readonly canQueue?: boolean
  /** `fraction` is the part of the file that this call has uploaded so far. */
  readonly onChunkStored: (fraction: number, index: number) => void
}

/** Resolves once the chunk is on its way, which is when the caller should prepare the next one. */
type SendChunk = (index: number, sealed: Uint8Array) => Promise<void>

/**
 * Uploads the chunks that `produce` passes to `send`, and resolves to its result once the edge has
 * the whole file. The first failure cancels all other requests.
 */
export async function uploadChunks<Result>(
  host: FeatureHost,
  upload: Upload,
  produce: (send: SendChunk) => Promise<Result>,
): Promise<Result> {
  const stopped = new AbortController()
  const signal = AbortSignal.any([upload.signal, stopped.signal])
  const window = getWindow(host, 'PUT')

  /** These promises never reject, because a failure aborts `signal` instead. */
  const unfinished = new Set<Promise<void>>()
  let storedBytes = 0
  let isAccepted = false
  let isComplete = false

  async function store(index: number, sealed: Uint8Array): Promise<void> {
    const request = chunkRequest({ ...upload, signal }, index, sealed)
    const status = await sendChange(host, request, upload.document)
    signal.throwIfAborted()

    isAccepted = true
    isComplete ||= status === FILE_COMPLETE_STATUS
    storedBytes += sealed.length - CHUNK_OVERHEAD_BYTES
    upload.onChunkStored(upload.size === 0 ? 1 : storedBytes / upload.size, index)
  }

  // The first chunk travels alone, so that a file which the edge refuses costs only one request.
  const mayAddChunk = () =>
    unfinished.size === 0 || (isAccepted && window.hasRoom && unfinished.size < WINDOW_CHUNKS_MAX)

  const send: SendChunk = async (index, sealed) => {
    while (!mayAddChunk()) {
      await Promise.race(unfinished)
    }
    signal.throwIfAborted()

    const storing = store(index, sealed)
      .catch((error) => stopped.abort(error))
      .finally(() => unfinished.delete(storing))
    unfinished.add(storing)
  }

  try {
    const result = await produce(send)
    await Promise.all(unfinished)
    signal.throwIfAborted()

    if (!isComplete) {
      throw new WaypostError('not-found', 'the edge no longer has the start of this upload', {
        hint: 'Attach the file again, because an upload must finish within a day.',
      })
    }

    return result
  } finally {
    stopped.abort()
  }
}

/** Rejects with `quota` if the upload would, and stores nothing. */
export async function checkAllowance(host: FeatureHost, upload: Upload): Promise<void> {
  const request = chunkRequest(upload, 0, NO_BYTES)
  const dryRun = { ...request, query: { ...request.query, dryRun: '1' }, failsWhen: undefined }
  await sendChange(host, dryRun, upload.document)
}

function chunkRequest(upload: Upload, index: number, sealed: Uint8Array): AttachmentRequest {
  const { address, size, ttlMs, canQueue, signal } = upload
  const query: Record<string, string> = { size: `${size}` }
  if (ttlMs !== undefined) {
    query.ttlMs = `${Math.ceil(ttlMs)}`
  }

  // Only an upload's first request, which has the file's last chunk, fails when we are offline. The
  // later ones wait out an outage, so that the progress is not lost.
  const isFirstRequest = index === chunkCount(size) - 1
  const failsWhen = canQueue ? 'outage' : 'offline'

  return {
    method: 'PUT',
    address,
    chunk: { index, length: sealed.length },
    query,
    body: sealed,
    failsWhen: isFirstRequest ? failsWhen : undefined,
    signal,
  }
}
