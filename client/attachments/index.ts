// Uploads, downloads and deletes attachments, which are encrypted files stored at the edge
// (docs/decisions/0014-documents.md). This code is loaded by the first call of `attachments` or
// `document.attach()`.
//
// An upload returns a *reference*: a JSON object with the file's key, the hash of its first chunk,
// and its *address* (its id, and the document and room that it belongs to, if any). Anyone who
// downloads the file needs that reference.

import { ChunkCipher, END_OF_CHAIN } from '../../protocol/attachments/crypto/chunks.ts'
import { chunkCount } from '../../protocol/attachments/layout.ts'
import {
  ATTACHMENT_BYTES_MAX,
  ATTACHMENT_ID_BYTES,
  ATTACHMENT_TTL_MAX_MS,
  CHUNK_BYTES,
  DOWNLOAD_BYTES_DEFAULT,
  LABEL_LENGTH_MAX,
} from '../../protocol/attachments/limits.ts'
import { type ParsedReference, parseReference } from '../../protocol/attachments/reference.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import {
  checkDuration,
  checkOptions,
  type FeatureHost,
  getFeatureHost,
  type Waypost,
  within,
} from '../core/index.ts'
import type {
  Attachment,
  AttachmentCallOptions,
  AttachmentDownloadOptions,
  AttachmentTransferOptions,
  AttachmentUploadOptions,
} from './api.ts'
import { CACHED_FILE_BYTES_MAX } from './chunk-cache.ts'
import { ChunkReader } from './chunk-reader.ts'
import { type AttachmentRequest, getAttachmentEdge, getLastSuccess, request } from './requests.ts'

export type {
  Attachment,
  AttachmentCallOptions,
  AttachmentDownloadOptions,
  Attachments,
  AttachmentTransferOptions,
  AttachmentUploadOptions,
} from './api.ts'

/** The document that an attachment belongs to, as the feature `documents` provides it. */
export interface OwningDocument {
  readonly id: string
  readonly room: string | undefined
  /** Runs a request that needs a writer's access key. */
  asWriter(signal: AbortSignal, send: (accessKey: Uint8Array) => Promise<unknown>): Promise<void>
}

const CALL_OPTIONS = ['timeoutMs', 'signal']
const TRANSFER_OPTIONS = [...CALL_OPTIONS, 'onProgress']

export async function upload(
  waypost: Waypost,
  file: Blob,
  options: AttachmentUploadOptions = {},
  document?: OwningDocument,
): Promise<Attachment> {
  const callName = document ? 'attach' : 'upload'
  checkOptions(callName, options, document ? TRANSFER_OPTIONS : [...TRANSFER_OPTIONS, 'ttlMs'])
  checkDuration(`${callName}: ttlMs`, options.ttlMs, ATTACHMENT_TTL_MAX_MS)
  checkFile(callName, file)

  const host = getFeatureHost(waypost, 'attachments')
  const { size } = file
  const key = host.suite.random(SIZES.aeadKey)
  const address = newAddress(host, document)

  const query: Record<string, string> = { size: `${size}` }
  if (options.ttlMs !== undefined) {
    query.ttlMs = `${Math.ceil(options.ttlMs)}`
  }

  const firstHash = await withinLimits(host, callName, options, async (signal) => {
    const cipher = await ChunkCipher.create(host.suite, key, size)
    let nextHash = END_OF_CHAIN

    // Each chunk contains the hash of the next one, so the upload starts at the end of the file.
    for (let index = chunkCount(size) - 1; index >= 0; index--) {
      const start = index * CHUNK_BYTES
      const bytes = new Uint8Array(await file.slice(start, start + CHUNK_BYTES).arrayBuffer())
      const { sealed, hash } = await cipher.seal(index, { bytes, nextHash })

      // An upload that has begun waits out an outage, so that its progress is not lost.
      const failsOffline = index === chunkCount(size) - 1
      const chunk = { index, length: sealed.length }
      await sendChange(
        host,
        { method: 'PUT', address, chunk, query, body: sealed, failsOffline, signal },
        document,
      )
      nextHash = hash
      options.onProgress?.(index === 0 ? 1 : (size - start) / size)
    }

    return nextHash
  })

  return {
    name: ((file as Partial<File>).name ?? '').slice(0, LABEL_LENGTH_MAX),
    type: file.type.slice(0, LABEL_LENGTH_MAX),
    size,
    ...address,
    key: toBase64url(key),
    hash: toBase64url(firstHash),
  }
}

export async function download(
  waypost: Waypost,
  attachment: Attachment,
  options: AttachmentDownloadOptions = {},
): Promise<File> {
  checkOptions('download', options, [...TRANSFER_OPTIONS, 'maxBytes', 'cache'])

  const { maxBytes = DOWNLOAD_BYTES_DEFAULT, onProgress } = options

  // The comparison is negated so that it also rejects NaN.
  if (typeof maxBytes !== 'number' || !(maxBytes >= 0)) {
    throw new TypeError('download: maxBytes must be a number of bytes')
  }

  const reference = checkedReference(attachment)
  if (reference.size > maxBytes) {
    throw new WaypostError('too-large', `the attachment is larger than ${maxBytes} bytes`, {
      hint: 'Raise `maxBytes`, or read it with `attachments.stream()`.',
    })
  }

  const host = getFeatureHost(waypost, 'attachments')
  return withinLimits(host, 'download', options, async (signal) => {
    const fitsCache = reference.size <= CACHED_FILE_BYTES_MAX
    const usesCache = options.cache === true && host.self.isPersistent && fitsCache
    const reader = await ChunkReader.open(host, reference, { onProgress, usesCache })

    const parts: Blob[] = []
    while (!reader.isDone) {
      const bytes = await reader.readNext(signal)

      // A browser can move a Blob to its disk, which it cannot do with an array.
      parts.push(new Blob([bytes as Uint8Array<ArrayBuffer>]))
    }

    return new File(parts, reference.name, { type: reference.type })
  })
}

export async function stream(
  waypost: Waypost,
  attachment: Attachment,
  options: AttachmentTransferOptions = {},
): Promise<ReadableStream<Uint8Array>> {
  checkOptions('stream', options, TRANSFER_OPTIONS)
  const host = getFeatureHost(waypost, 'attachments')
  const reader = await ChunkReader.open(host, checkedReference(attachment), {
    onProgress: options.onProgress,
    usesCache: false,
  })

  const cancelled = new AbortController()
  const signal = AbortSignal.any([cancelled.signal, options.signal ?? cancelled.signal])
  const limits = { ...options, signal }

  return new ReadableStream({
    async pull(controller) {
      const bytes = await withinLimits(host, 'stream', limits, (chunkSignal) =>
        reader.readNext(chunkSignal),
      )
      controller.enqueue(bytes)

      if (reader.isDone) {
        controller.close()
      }
    },
    cancel: () => cancelled.abort(),
  })
}

export async function remove(
  waypost: Waypost,
  attachment: Attachment,
  options: AttachmentCallOptions = {},
  document?: OwningDocument,
): Promise<void> {
  const callName = document ? 'detach' : 'delete'
  checkOptions(callName, options, CALL_OPTIONS)

  const address = checkedAddress(callName, attachment, document)
  const host = getFeatureHost(waypost, 'attachments')
  await withinLimits(host, callName, options, (signal) =>
    sendChange(host, { method: 'DELETE', address, signal }, document),
  )
}

/** Undoes `remove` for an attachment of a document. */
export async function restore(
  waypost: Waypost,
  attachment: Attachment,
  options: AttachmentTransferOptions = {},
  document: OwningDocument,
): Promise<Attachment> {
  checkOptions('attach', options, TRANSFER_OPTIONS)

  if (parseReference(attachment) === undefined) {
    throw new TypeError('attach: expected a File, a Blob, or the reference of an attachment')
  }

  const address = checkedAddress('attach', attachment, document)
  const host = getFeatureHost(waypost, 'attachments')
  await withinLimits(host, 'attach', options, (signal) =>
    sendChange(host, { method: 'PUT', address, signal }, document),
  )

  return attachment
}

/** A reference is plain JSON, so the fields that do not apply are left out. */
function newAddress(host: FeatureHost, document: OwningDocument | undefined) {
  const id = toBase64url(host.suite.random(ATTACHMENT_ID_BYTES))
  if (document === undefined) {
    return { id }
  }

  const { room } = document
  return room === undefined ? { id, document: document.id } : { id, document: document.id, room }
}

/** Returns the attachment's address, and throws unless it belongs where the caller expects. */
function checkedAddress(callName: string, attachment: Attachment, document?: OwningDocument) {
  const address = checkedReference(attachment)
  if (address.document !== document?.id || address.room !== document?.room) {
    const owner = document ? 'does not belong to this document' : 'belongs to a document'
    throw new WaypostError('not-allowed', `${callName}: the attachment ${owner}`, {
      hint: 'Use the methods of its own document, or `attachments.delete()` if it has none.',
    })
  }

  return address
}

/**
 * Sends a request that uploads, deletes or restores an attachment. If it belongs to a document, the
 * request must carry the access key of a member who may write to that document.
 */
async function sendChange(
  host: FeatureHost,
  details: AttachmentRequest,
  document?: OwningDocument,
) {
  if (document === undefined) {
    await request(host, details)
  } else {
    await document.asWriter(details.signal, (accessKey) => request(host, { ...details, accessKey }))
  }
}

/**
 * Runs `work` until the caller's timeout or signal ends it. Without a `timeoutMs`, it fails only
 * once no request of this client has succeeded for a while.
 */
function withinLimits<Result>(
  host: FeatureHost,
  callName: string,
  { timeoutMs, signal }: AttachmentCallOptions,
  work: (signal: AbortSignal) => Promise<Result>,
): Promise<Result> {
  const timeoutError = () => {
    const cause = getAttachmentEdge(host).problem
    const reason = cause === undefined ? '' : `: ${cause.message}`
    const problem =
      timeoutMs === undefined
        ? `made no progress for ${DEFAULT_TIMEOUT_MS} ms`
        : `did not finish in ${timeoutMs} ms`

    return new WaypostError('timeout', `${callName} ${problem}${reason}`, { cause })
  }

  const progressAtMs = () => getLastSuccess(host).atMs
  return within(
    callName,
    { timeoutMs, signal, closed: host.signal, progressAtMs, timeoutError },
    work,
  )
}

function checkFile(callName: string, file: Blob): void {
  if (!(file instanceof Blob)) {
    throw new TypeError(`${callName}: expected a File or a Blob`)
  }

  if (file.size > ATTACHMENT_BYTES_MAX) {
    throw new WaypostError('too-large', `the file is larger than ${ATTACHMENT_BYTES_MAX} bytes`, {
      hint: 'Split it with `file.slice()`, or send it to a peer who is online with `sendFile`.',
    })
  }
}

/** An invalid reference is not a TypeError, because it usually comes from another user. */
function checkedReference(attachment: unknown): ParsedReference {
  const reference = parseReference(attachment)
  if (reference === undefined) {
    throw new WaypostError('damaged', 'this is not a valid reference to an attachment', {
      hint: 'Pass the whole object that `attach()` or `attachments.upload()` has returned.',
    })
  }

  return reference
}
