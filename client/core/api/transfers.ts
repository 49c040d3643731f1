// The files and byte streams that an application exchanges over a channel.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Share } from '../../../protocol/core/base/traffic.ts'
import type { CallOptions } from './handles.ts'
import type { Contact } from './peers.ts'

/**
 * Options for operations that report progress. For files, `timeoutMs` limits the time without
 * progress, including outages. Without it, an accepted file outlasts an outage of any length.
 */
export interface Transfer extends CallOptions {
  /** Called with a number from 0 to 1. */
  readonly onProgress?: (fraction: number) => void
}

/** The options of `sendFile()`. */
export interface FileOptions extends Transfer {
  /** Anything that a message can hold, up to about 3 kB. The receiver sees it in the offer. */
  readonly metadata?: unknown
  /** How long the receiver may take to accept or decline. Default: `timeoutMs`, or 30 seconds. */
  readonly offerTimeoutMs?: number
}

/** The options of `sendFile()` when it offers a file to everyone in a room. */
export interface RoomFileOptions extends FileOptions {
  /**
   * Called as soon as the outcome for one peer is known, while the others may still be deciding or
   * receiving.
   */
  readonly onResult?: (result: FileResult) => void
}

/** The outcome for one of the peers to which a file was offered. */
export interface FileResult {
  readonly to: Contact & { readonly connectionId: string }
  readonly state: 'received' | 'failed'
  /**
   * Why the peer does not have the file: for example `declined`, or `timeout` if it did not answer.
   */
  readonly error: WaypostError | undefined
}

/**
 * A file that a peer has offered. Nothing is transferred before `accept` or `stream` is called, and
 * the offer expires at the sender's `offerTimeoutMs`.
 */
export interface IncomingFile {
  /**
   * The same whenever the same peer offers the same file, also after a reload. It is safe to use as
   * a file name. It depends on the name, type and size, but only on a sample of the contents.
   */
  readonly id: string
  /** The name that the sender gave the file, without directories or control characters. */
  readonly name: string
  /**
   * The file's MIME type, if it is that of a raster image, audio, video, PDF or plain text. Any
   * other becomes `application/octet-stream`, so that the file cannot run scripts from an object
   * URL.
   */
  readonly type: string
  /** The file's size in bytes. */
  readonly size: number
  /** What the sender passed to `sendFile`. It has not been validated. */
  readonly metadata: unknown
  /**
   * How much of this file an earlier `accept()` has stored on this device. If it is above 0, the
   * user has accepted the file before.
   */
  readonly receivedBytes: number
  /**
   * Receives the whole file. With a persistent identity, it continues from what an earlier page has
   * received of the same file.
   *
   * @throws {WaypostError} `reset` if the sender cancels, `peer-unreachable` if it leaves, and
   * `timeout` if the offer has expired.
   * @example
   * files.on('file', async (offer) => show(await offer.accept()))
   */
  accept(options?: Transfer): Promise<File>
  /**
   * Accepts the file as a stream. Use this for files that do not fit into memory.
   *
   * To continue an earlier transfer, pass what you have saved as `resumeFrom`. The stream then has
   * the rest, or fails with `unverified` if those bytes are not the beginning of this file.
   *
   * @example
   * files.on('file', (offer) => offer.stream().pipeTo(destination))
   */
  stream(options?: Transfer & { readonly resumeFrom?: Blob }): ByteStream['readable']
  /**
   * Declines the offer. The sender's `sendFile()` reports the error `declined`.
   *
   * @example
   * files.on('file', async (offer) => {
   *   if (offer.size > 100_000_000) offer.decline()
   *   else show(await offer.accept())
   * })
   */
  decline(): void
}

/** The options of `channel.open()`. */
export interface StreamOptions extends CallOptions {
  /**
   * The class of traffic that the stream counts as when the upload is limited. Only `bulk` streams
   * yield to calls and games. Default: 'bulk'.
   */
  readonly share?: Share
}

/** A two-way byte stream, made of the platform's own `ReadableStream` and `WritableStream`. */
export interface ByteStream {
  readonly readable: ReadableStream<Uint8Array<ArrayBuffer>>
  /**
   * Closing the writable resolves once the peer's client has received all bytes and buffered them
   * for its application to read.
   */
  readonly writable: WritableStream<Uint8Array>
  /**
   * How long a write or close may wait without progress before the stream fails with `timeout`. An
   * idle stream never times out.
   */
  timeoutMs: number
  /**
   * Aborts both directions at once. The peer's side fails with the error `reset`, whose `cause` is
   * this code.
   */
  reset(code?: number): void
}
