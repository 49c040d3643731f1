// The sending side of one path to a peer, for as long as that path has the keys of one session. It
// packs plaintext *frames* into encrypted *records*, and sends the records that update the
// session's keys.

import type { PathChannel } from '../../../protocol/core/link/machine.ts'
import { RECORD_BODY_BYTES_MAX } from '../../../protocol/core/session/key-exchange/limits.ts'
import type { RekeyResult } from '../../../protocol/core/session/records/key-update.ts'
import {
  type RecordSink,
  RecordWriter,
} from '../../../protocol/core/session/records/record-writer.ts'
import { type Path, toRecordChannel } from '../base/path.ts'
import type { LiveSession } from './live-session.ts'

/**
 * Maximum size of a record that carries datagrams. It must fit into one packet, because the loss of
 * any one of its packets would lose all of its datagrams.
 */
const DATAGRAM_BODY_BYTES_MAX = 1_100

export class PathSender {
  readonly session: LiveSession
  /** The number from which both peers derive the keys of this path. */
  readonly pathNumber: number
  readonly #path: Path
  readonly #nowMs: () => number
  readonly #onFailure: (error: unknown) => void
  readonly #writers = new Map<PathChannel, RecordWriter>()
  #isClosed = false

  constructor(
    path: Path,
    session: LiveSession,
    pathNumber: number,
    nowMs: () => number,
    onFailure: (error: unknown) => void,
  ) {
    this.session = session
    this.pathNumber = pathNumber
    this.#path = path
    this.#nowMs = nowMs
    this.#onFailure = onFailure
  }

  /** Returns the writer that packs the frames of a channel into records, and sends those. */
  getWriter(wanted: PathChannel): RecordWriter {
    const path = this.#path
    const channel = path.via === 'relay' ? 'control' : wanted // A relay has only one channel.

    const existing = this.#writers.get(channel)
    if (existing !== undefined) {
      return existing
    }

    const bytesMax = channel === 'datagram' ? DATAGRAM_BODY_BYTES_MAX : RECORD_BODY_BYTES_MAX
    const sink: RecordSink = {
      send: (record) => path.send(channel, record),
      // The path can wait for a record that is being encrypted, and send several in one batch.
      holdBatchFor: (encrypting) => path.holdBatchFor?.(encrypting),
      onFailure: this.#onFailure,
    }
    const recordChannel = toRecordChannel(path, this.pathNumber, channel)
    const writer = new RecordWriter(
      this.session.records,
      recordChannel,
      bytesMax,
      sink,
      this.#nowMs,
    )
    this.#writers.set(channel, writer)

    return writer
  }

  /** Sends the next record of a key update, if this step of the update has produced one. */
  async sendRekey(step: RekeyResult): Promise<void> {
    if (step.kind !== 'send' || this.#isClosed) {
      return
    }

    const channel = toRecordChannel(this.#path, this.pathNumber, 'control')

    try {
      const record = await this.session.records.seal(channel, step.type, step.body, this.#nowMs())
      if (!this.#isClosed) {
        this.#path.send('control', record)
      }
    } catch (error) {
      // Closing makes a pending `seal` reject, but then the record is no longer needed.
      if (!this.#isClosed) {
        throw error
      }
    }
  }

  /** Makes the session stop encrypting and decrypting for this path. */
  close(): void {
    this.#isClosed = true
    this.session.records.closePath(this.pathNumber)

    for (const writer of this.#writers.values()) {
      writer.close()
    }
  }
}
