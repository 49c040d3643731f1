// Limits how much memory peers can claim by sending to channels on which nobody listens yet.

import { MIB } from '../../../protocol/core/base/units.ts'

const TOTAL_BYTES_MAX = 64 * MIB
/** This is smaller than the total, so that a single peer cannot use up the whole budget. */
const BYTES_PER_PEER_MAX = 20 * MIB

export class BufferBudget {
  #totalBytes = 0
  readonly #bytesByPeer = new Map<string, number>()

  /** Returns false, and reserves nothing, if the bytes would exceed a limit. */
  tryReserve(peerId: string, bytes: number): boolean {
    const fitsPeer = this.#reservedBytes(peerId) + bytes <= BYTES_PER_PEER_MAX
    const fits = fitsPeer && this.#totalBytes + bytes <= TOTAL_BYTES_MAX
    if (fits) {
      this.#add(peerId, bytes)
    }

    return fits
  }

  release(peerId: string, bytes: number): void {
    this.#add(peerId, -bytes)
  }

  #reservedBytes(peerId: string): number {
    return this.#bytesByPeer.get(peerId) ?? 0
  }

  #add(peerId: string, change: number): void {
    this.#totalBytes += change

    const peerBytes = this.#reservedBytes(peerId) + change
    if (peerBytes > 0) {
      this.#bytesByPeer.set(peerId, peerBytes)
    } else {
      this.#bytesByPeer.delete(peerId)
    }
  }
}
