// Uploads, downloads and deletes attachments, as protocol/features/attachments/README.md describes.
// This code is loaded by the first call of `attachments` or `document.attach()`.
//
// Transfers run inside `withinLimits`, which applies the caller's `timeoutMs` and `signal`.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { orAborted, sleep, withDeadline } from '../../../protocol/core/base/promises.ts'
import {
  ATTACHMENT_BYTES_MAX,
  ATTACHMENT_ID_BYTES,
  ATTACHMENT_TTL_MAX_MS,
  DOWNLOAD_BYTES_DEFAULT,
  QUEUED_FILE_BYTES_MAX,
} from '../../../protocol/features/attachments/limits.ts'
import {
  type ParsedReference,
  parseReference,
} from '../../../protocol/features/attachments/reference.ts'
import {
  type BaseWaypost,
  checkDuration,
  checkOptions,
  extendCore,
  type FeatureHost,
  getFeatureHost,
  nowMs,
  oncePer,
  whenReady,
} from '../../host/index.ts'
import type {
  Attachment,
  AttachmentCallOptions,
  AttachmentDownloadOptions,
  AttachmentTransferOptions,
  AttachmentUploadOptions,
} from './api.ts'
import { CACHED_FILE_BYTES_MAX } from './chunk-cache.ts'
import { ChunkReader } from './chunk-reader.ts'
import {
  checkAllowance,
  FileSealer,
  newAttachmentId,
  type ReferenceAddress,
  uploadChunks,
} from './chunk-upload.ts'
import { type OwningDocument, sendChange, withinLimits } from './requests.ts'

export type {
  Attachment,
  AttachmentCallOptions,
  AttachmentDownloadOptions,
  Attachments,
  AttachmentTransferOptions,
  AttachmentUploadOptions,
} from './api.ts'
export type { FileSealer } from './chunk-upload.ts'
export type { OwningDocument } from './requests.ts'
export { type QueuedFile, UploadQueue } from './upload-queue.ts'

const CALL_OPTIONS = ['timeoutMs', 'signal']
const TRANSFER_OPTIONS = [...CALL_OPTIONS, 'onProgress']

export async function upload(
  waypost: BaseWaypost,
  file: Blob,
  options: AttachmentUploadOptions = {},
): Promise<Attachment> {
  checkOptions('upload', options, [...TRANSFER_OPTIONS, 'ttlMs'])
  checkDuration('upload: ttlMs', options.ttlMs, ATTACHMENT_TTL_MAX_MS)
  checkFile('upload', file)

  await whenReady(waypost, 'upload', options)
  const host = getFeatureHost(waypost, 'attachments')
  return withinLimits(host, 'upload', options, (signal) =>
    sealAndUpload(host, new FileSealer(host.suite, file), { ...options, signal }),
  )
}

/**
 * Implements `document.attach(file)`. If the edge is out of reach, it passes the file to `enqueue`,
 * which stores it on this device. Without that function, it rejects like `upload()`.
 */
export async function attachFile(
  waypost: BaseWaypost,
  file: Blob,
  options: AttachmentTransferOptions = {},
  document: OwningDocument,
  enqueue?: (sealer: FileSealer, signal: AbortSignal) => Promise<Attachment>,
): Promise<Attachment> {
  checkOptions('attach', options, TRANSFER_OPTIONS)
  checkFile('attach', file)

  const host = getFeatureHost(waypost, 'attachments')
  const sealer = createSealer(host, file, document)
  const canQueue = enqueue !== undefined && file.size <= QUEUED_FILE_BYTES_MAX
  const startedAtMs = nowMs()

  try {
    return await withinLimits(host, 'attach', { ...options, canQueue }, (signal) =>
      sealAndUpload(host, sealer, { ...options, canQueue, signal }, document),
    )
  } catch (error) {
    // The caller's own timeout ends the whole call. The default one means that the upload stalled.
    const { code } = error as WaypostError
    const hasStalled = code === 'timeout' && options.timeoutMs === undefined
    const isOutage = code === 'edge-unreachable' || code === 'rate-limited' || hasStalled
    if (!canQueue || !isOutage) {
      throw error
    }
  }

  const { timeoutMs } = options
  const elapsedMs = Math.floor(nowMs() - startedAtMs)
  const limits =
    timeoutMs === undefined
      ? options
      : { ...options, timeoutMs: Math.max(1, timeoutMs - elapsedMs) }

  return withinLimits(host, 'attach', limits, (signal) => enqueue(sealer, signal))
}

export function createSealer({ suite }: FeatureHost, file: Blob, document: OwningDocument) {
  return new FileSealer(suite, file, toAddress(newAttachmentId(suite), document))
}

interface SealAndUploadOptions extends AttachmentUploadOptions {
  readonly canQueue?: boolean
  readonly signal: AbortSignal
}

/** Holds only the chunks in flight in memory, and the one that is next. */
function sealAndUpload(
  host: FeatureHost,
  sealer: FileSealer,
  { ttlMs, canQueue = false, signal, onProgress }: SealAndUploadOptions,
  document?: OwningDocument,
): Promise<Attachment> {
  const { address, file } = sealer
  const onChunkStored = (fraction: number) => onProgress?.(fraction)
  const upload = { address, size: file.size, document, ttlMs, canQueue, signal, onChunkStored }

  return uploadChunks(host, upload, (send) => sealer.seal(send))
}

export async function download(
  waypost: BaseWaypost,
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

  await whenReady(waypost, 'download', options)
  const host = getFeatureHost(waypost, 'attachments')
  return withinLimits(host, 'download', options, async (signal) => {
    const fitsCache = reference.size <= CACHED_FILE_BYTES_MAX
    const usesCache = options.cache === true && host.self.isPersistent && fitsCache
    const reader = await ChunkReader.open(host, reference, { signal, onProgress, usesCache })

    const parts: Blob[] = []
    while (!reader.isDone) {
      const { bytes } = await reader.readNext(signal)

      // A browser can move a Blob to its disk, which it cannot do with an array.
      parts.push(new Blob([bytes as Uint8Array<ArrayBuffer>]))
    }

    return new File(parts, reference.name, { type: reference.type })
  })
}

export async function stream(
  waypost: BaseWaypost,
  attachment: Attachment,
  options: AttachmentTransferOptions = {},
): Promise<ReadableStream<Uint8Array>> {
  checkOptions('stream', options, TRANSFER_OPTIONS)
  await whenReady(waypost, 'stream', options)

  const host = getFeatureHost(waypost, 'attachments')
  const cancelled = new AbortController()
  const signal = AbortSignal.any([cancelled.signal, ...(options.signal ? [options.signal] : [])])
  const reader = await ChunkReader.open(host, checkedReference(attachment), {
    signal,
    onProgress: options.onProgress,
    usesCache: false,
  })

  return new ReadableStream({
    async pull(controller) {
      const { bytes } = await withinLimits(host, 'stream', { ...options, signal }, (chunkSignal) =>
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

/** Implements `attachments.delete()`, or `document.detach()` if a `document` is given. */
export async function remove(
  waypost: BaseWaypost,
  attachment: Attachment,
  options: AttachmentCallOptions = {},
  document?: OwningDocument,
): Promise<void> {
  const callName = document ? 'detach' : 'delete'
  checkOptions(callName, options, CALL_OPTIONS)

  const address = checkedAddress(callName, attachment, document)
  await whenReady(waypost, callName, options)

  const host = getFeatureHost(waypost, 'attachments')
  await withinLimits(host, callName, options, (signal) =>
    sendChange(host, { method: 'DELETE', address, signal }, document),
  )
}

/** Restores an attachment that was detached from this document, or copies one from elsewhere. */
export async function attachReference(
  waypost: BaseWaypost,
  attachment: Attachment,
  options: AttachmentTransferOptions = {},
  document: OwningDocument,
): Promise<Attachment> {
  checkOptions('attach', options, TRANSFER_OPTIONS)

  const reference = parseReference(attachment)
  if (reference === undefined) {
    throw new TypeError('attach: expected a File, a Blob, or the reference of an attachment')
  }

  const host = getFeatureHost(waypost, 'attachments')
  return withinLimits(host, 'attach', options, async (signal) => {
    if (belongsTo(reference, document)) {
      await sendChange(host, { method: 'PUT', address: reference, signal }, document)
      return attachment
    }

    const { name, type, size, key, hash } = attachment
    const address = await copyIntoDocument(host, reference, document, { ...options, signal })
    return { name, type, size, ...address, key, hash }
  })
}

/**
 * Stores the same encrypted chunks under an address in the document, and resolves to that address.
 * The copy thus has the key and the hash of the original. All chunks are held in memory, so that
 * nothing is uploaded unless the whole file is intact.
 */
async function copyIntoDocument(
  host: FeatureHost,
  source: ParsedReference,
  document: OwningDocument,
  { signal, onProgress }: AttachmentTransferOptions & { readonly signal: AbortSignal },
): Promise<ReferenceAddress> {
  const { size } = source
  if (size > DOWNLOAD_BYTES_DEFAULT) {
    throw new WaypostError('too-large', `the attachment exceeds ${DOWNLOAD_BYTES_DEFAULT} bytes`, {
      hint: 'Download it, and attach the file.',
    })
  }

  // We ask first, so that we do not download a file that the edge then refuses to store.
  const address = toAddress(await deriveCopyId(host, source), document)
  const onChunkStored = (fraction: number) => onProgress?.(fraction)
  const upload = { address, size, document, signal, onChunkStored }
  await checkAllowance(host, upload)

  const reader = await ChunkReader.open(host, source, { signal, usesCache: false })
  const chunks: Uint8Array[] = []
  while (!reader.isDone) {
    const { sealed } = await reader.readNext(signal)
    chunks.push(sealed)
  }

  await uploadChunks(host, upload, async (send) => {
    for (const [index, sealed] of [...chunks.entries()].reverse()) {
      await send(index, sealed)
    }
  })

  return address
}

/**
 * A copy's id depends only on the file and the user, so repeating the copy, even on another device,
 * takes no more storage. The file's key makes the id impossible to guess.
 */
async function deriveCopyId(host: FeatureHost, { key, hash }: ParsedReference): Promise<string> {
  const uploader = host.waypost.userId ?? host.self.id
  const input = `waypost attachment copy ${toBase64url(key)} ${toBase64url(hash)} ${uploader}`
  const digest = await host.suite.hash.sha256(utf8(input))

  return toBase64url(digest.subarray(0, ATTACHMENT_ID_BYTES))
}

/** A reference is plain JSON, so the fields that do not apply are left out. */
function toAddress(id: string, { id: document, room }: OwningDocument): ReferenceAddress {
  return room === undefined ? { id, document } : { id, document, room }
}

function belongsTo(reference: ParsedReference, document: OwningDocument | undefined): boolean {
  return reference.document === document?.id && reference.room === document?.room
}

/** Returns the attachment's address, and throws unless it belongs where the caller expects. */
function checkedAddress(callName: string, attachment: Attachment, document?: OwningDocument) {
  const address = checkedReference(attachment)
  if (!belongsTo(address, document)) {
    const owner = document ? 'does not belong to this document' : 'belongs to a document'
    throw new WaypostError('not-allowed', `${callName}: the attachment ${owner}`, {
      hint: 'Use the methods of its own document, or `attachments.delete()` if it has none.',
    })
  }

  return address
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

// ---- waiting for a file that the edge does not have ---------------------------------------------

/** The shortest and the longest pause before we look again. */
const PAUSE_MIN_MS = 1_000
const PAUSE_MAX_MS = 300_000

type JoinListener = (documentId: string) => void

const getJoinListeners = oncePer((host: FeatureHost) => {
  const listeners = new Set<JoinListener>()
  extendCore(host, {
    onDocumentJoin(documentId) {
      for (const listener of listeners) {
        listener(documentId)
      }
    },
  })

  return listeners
})

/**
 * Like `download`, but keeps looking for a document's missing file, with growing pauses, and
 * reports each miss to `onMissing`. `useAttachment` calls this.
 *
 * The edge does not announce uploads. But a device uploads its queued files as soon as it has
 * connected to their document, and the edge does announce that to the document's other clients. So
 * whenever a client joins, we start again with short pauses.
 */
export async function downloadWhenAvailable(
  waypost: BaseWaypost,
  attachment: Attachment,
  options: AttachmentDownloadOptions & { readonly signal: AbortSignal },
  onMissing: (error: WaypostError) => void,
): Promise<File> {
  const { signal } = options
  await whenReady(waypost, 'download', { signal, timeoutMs: Infinity })

  const host = getFeatureHost(waypost, 'attachments')
  let pauseMs = PAUSE_MIN_MS

  for (;;) {
    try {
      return await download(waypost, attachment, options)
    } catch (cause) {
      const error = cause as WaypostError
      const isAwaitingUpload = error.code === 'not-uploaded'
      const mayBeRestored = error.code === 'not-found' && attachment.document !== undefined
      if (!isAwaitingUpload && !mayBeRestored) {
        throw error
      }

      onMissing(error)

      const documentId = isAwaitingUpload ? attachment.document : undefined
      const hasJoined = await waitForJoin(host, documentId, pauseMs, signal)
      pauseMs = hasJoined ? PAUSE_MIN_MS : Math.min(2 * pauseMs, PAUSE_MAX_MS)

      // The upload needs a moment, and frequent joins must not cause a flood of requests.
      if (hasJoined) {
        await sleep(PAUSE_MIN_MS, signal)
      }
    }
  }
}

/** Resolves to false if no client joins the document in time, as is certain without a document. */
async function waitForJoin(
  host: FeatureHost,
  documentId: string | undefined,
  timeoutMs: number,
  signal: AbortSignal,
): Promise<boolean> {
  const { promise, resolve } = Promise.withResolvers<boolean>()
  const onJoin: JoinListener = (joinedId) => {
    if (joinedId === documentId) {
      resolve(true)
    }
  }

  getJoinListeners(host).add(onJoin)
  try {
    return await withDeadline(orAborted(promise, signal), timeoutMs, () => false)
  } finally {
    getJoinListeners(host).delete(onJoin)
  }
}
