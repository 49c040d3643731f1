// The public types of attachments.

import type { BaseWaypost } from '../../host/index.ts'

/**
 * A reference to an encrypted file at the edge. It is plain JSON, so you can store it in a document
 * or send it in any message. It contains the file's key, so treat it like the file itself.
 */
export interface Attachment {
  /** The name, type and size are the uploader's claims. Only the size is verified. */
  readonly name: string
  /** The media type, such as `image/jpeg`. */
  readonly type: string
  /** The size in bytes. */
  readonly size: number
  /** Identifies the attachment at the edge. It is suitable as a React key. */
  readonly id: string
  /** The key that decrypts the file. The edge never sees it. */
  readonly key: string
  /** Commits to the content, so that everyone with this reference gets the same file. */
  readonly hash: string
  /** The id of the document that it belongs to. Without one, the attachment expires. */
  readonly document?: string
  /** The name of the room, if it belongs to a room's document. */
  readonly room?: string
}

/** The options that all calls for attachments take. */
export interface AttachmentCallOptions {
  /**
   * Limits the whole call. By default, it fails after 30 seconds without progress. A chunk in
   * transit also gets the time that it needs at 2 KiB/s, so a stall can last about five minutes.
   */
  readonly timeoutMs?: number
  /** Cancels the call, which then rejects with `aborted`. */
  readonly signal?: AbortSignal
}

/** The options of an upload or a download. */
export interface AttachmentTransferOptions extends AttachmentCallOptions {
  /** Called after each chunk of 512 KiB, with a fraction between 0 and 1. */
  onProgress?(fraction: number): void
}

/** The options of `attachments.upload()`. */
export interface AttachmentUploadOptions extends AttachmentTransferOptions {
  /** How long the edge keeps the file. Default: 7 days. The maximum is 30 days. */
  readonly ttlMs?: number
}

/** The options of `attachments.download()`. */
export interface AttachmentDownloadOptions extends AttachmentTransferOptions {
  /** A larger file is rejected before anything is downloaded. Default: 64 MiB. */
  readonly maxBytes?: number
  /**
   * Keeps a file of up to 16 MiB on this device, so that the next such call needs no edge, even if
   * the attachment has been deleted there. It needs a persistent identity. Default: false.
   */
  readonly cache?: boolean
}

/** The functions of `attachments`. To make a file part of a document, use `document.attach()`. */
export interface Attachments {
  /**
   * Encrypts a file and stores it at the edge, where it expires like mail. Resolves to its
   * reference once the edge has all of it.
   *
   * @throws {WaypostError} `quota` if the daily allowance cannot cover the file, `too-large`
   * above 256 MiB, `not-allowed` if the token lacks the right `mail`, or `edge-unreachable` if this
   * device is offline when the upload starts.
   * @example
   * const photo = await attachments.upload(waypost, new File(['a photo'], 'photo.jpg'))
   * await waypost.channel('chat').send({ photo }, { to: { userId: 'bob' } })
   */
  upload(waypost: BaseWaypost, file: Blob, options?: AttachmentUploadOptions): Promise<Attachment>
  /**
   * Downloads, verifies and decrypts an attachment. The file is safe to put into an object URL: a
   * type that could run scripts, such as HTML or SVG, becomes `application/octet-stream`.
   *
   * @throws {WaypostError} `not-found` if it has expired or was deleted, `not-uploaded` if it still
   * waits on the device that attached it, `damaged` if the reference or a chunk is invalid,
   * `too-large` above `maxBytes`, or `not-allowed` if the token may not open its document.
   * @example
   * const photo = await attachments.upload(waypost, new File(['a photo'], 'photo.jpg'))
   * const file = await attachments.download(waypost, photo)
   */
  download(
    waypost: BaseWaypost,
    attachment: Attachment,
    options?: AttachmentDownloadOptions,
  ): Promise<File>
  /**
   * Downloads an attachment as fast as you read it, so that it need not fit in memory. It stays at
   * most about 4 MB ahead of you. Each chunk is verified before you get it. Reading fails with the
   * errors of `download()`, and `timeoutMs` applies to each chunk.
   *
   * @example
   * const video = await attachments.upload(waypost, new File(['a video'], 'video.mp4'))
   * const stream = await attachments.stream(waypost, video)
   * await stream.pipeTo(new WritableStream({ write: (bytes) => console.log(bytes.length) }))
   */
  stream(
    waypost: BaseWaypost,
    attachment: Attachment,
    options?: AttachmentTransferOptions,
  ): Promise<ReadableStream<Uint8Array>>
  /**
   * Deletes an attachment before it expires. It also resolves if the attachment is already gone.
   * For one that belongs to a document, use `document.detach()`.
   *
   * @throws {WaypostError} `not-allowed` unless this user, or this peer, has uploaded it.
   * @example
   * const photo = await attachments.upload(waypost, new File(['a photo'], 'photo.jpg'))
   * await attachments.delete(waypost, photo)
   */
  delete(
    waypost: BaseWaypost,
    attachment: Attachment,
    options?: AttachmentCallOptions,
  ): Promise<void>
}
