// Recognizes *stale* sockets: those from before a deployment that has changed the format of their
// attachments, or the settings that decide who is admitted. A *fingerprint* is a hash of those
// settings. Each socket is tagged with the format version and fingerprint that it was opened with.

import { admissionFingerprint } from '../../protocol/core/admission/fingerprint.ts'
import type { Tags } from './socket-tags.ts'

export class StaleCheck {
  /** The fingerprint that the open sockets share. It starts as that of the object's settings. */
  fingerprint: string
  readonly #env: object
  readonly #version: number
  #hasSeenFreshSocket = false

  constructor(env: object, version: number) {
    this.#env = env
    this.#version = version
    this.fingerprint = admissionFingerprint(env)
  }

  get matchesOwnSettings(): boolean {
    return this.fingerprint === admissionFingerprint(this.#env)
  }

  /**
   * All sockets of an object have the same fingerprint and version. So once one of them has proved
   * fresh, we no longer read the tags of the others.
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

    if (fingerprint !== this.fingerprint) {
      return true
    }

    this.#hasSeenFreshSocket = true
    return false
  }
}
