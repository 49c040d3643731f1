// Recognizes *stale* sockets: those from before a deployment that has changed the format of their
// attachments, or the settings that decide who is admitted. A *fingerprint* is a hash of those
// settings. Each socket is tagged with the format version and fingerprint that it was opened with.

import { admissionFingerprint } from '../../protocol/core/admission/fingerprint.ts'
import type { Tags } from './socket-tags.ts'

export class StaleCheck {
  readonly #env: object
  readonly #version: number
  #fingerprint: string
  #hasSeenFreshSocket = false

  constructor(env: object, version: number) {
    this.#env = env
    this.#version = version
    this.#fingerprint = admissionFingerprint(env)
  }

  /** The fingerprint that a socket must have. At first, it is that of the object's own settings. */
  get fingerprint(): string {
    return this.#fingerprint
  }

  /**
   * During a deployment, the Worker may admit a client under other settings than the object's. Call
   * this with that client's fingerprint, after closing all open sockets.
   */
  adopt(fingerprint: string): void {
    this.#fingerprint = fingerprint
  }

  get matchesOwnSettings(): boolean {
    return this.#fingerprint === admissionFingerprint(this.#env)
  }

  /**
   * Stale sockets are closed before a new one is accepted, so an object never has a mix of stale
   * and fresh ones. Once one socket has proved fresh, we therefore skip reading the others' tags.
   */
  isStale(readTags: () => Tags): boolean {
    if (this.#hasSeenFreshSocket) {
      return false
    }

    const { fingerprint, version } = readTags()
    if (version !== this.#version) {
      return true
    }

    // An application can route sockets directly to its own class, bypassing the edge. Those sockets
    // have no fingerprint. They may stay, but say nothing about the others.
    if (fingerprint === undefined) {
      return false
    }

    if (fingerprint !== this.#fingerprint) {
      return true
    }

    this.#hasSeenFreshSocket = true
    return false
  }
}
