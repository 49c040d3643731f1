// Makes the requests that *enrol* this client in an edge's user directory, which records the
// device, and which user its identity belongs to. enrolment.ts decides when to make them.
//
// The option `replace: { identity: true }` enrols our identity in place of the user's old one.
// With `replace: { note }`, it also leaves some bytes at the edge for the user's other devices.

import { type DeviceCredentials, deviceHeaders } from '../../protocol/core/access/device-key.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { EnrolRequest } from '../../protocol/users/directory.ts'
import type { EdgeAccess, FeatureHost } from '../core/index.ts'
import { getAccount, getEdges } from '../core/internals.ts'
import type { AttemptOptions } from './edge-enrolment.ts'
import { isOtherIdentityEnrolled } from './enrolment-errors.ts'
import type { EnrolmentAnswer, OwnEntryStore } from './own-entry.ts'
import { requestDirectory } from './requests.ts'
import { encodeOwnKeyRecord } from './sealing-key.ts'

export interface EnrolmentRequestOptions {
  readonly host: FeatureHost
  /** Keeps the directory's entry for our own user. */
  readonly ownEntryStore: OwnEntryStore
  deviceId(): Promise<PeerId>
  deviceCredentials(): Promise<DeviceCredentials>
}

export class EnrolmentRequests {
  readonly #options: EnrolmentRequestOptions
  readonly #host: FeatureHost
  readonly #ownEntryStore: OwnEntryStore
  /** The edges that have ever accepted us, even if a later attempt has failed. */
  readonly #enrolledEdges = new WeakSet<EdgeAccess>()

  constructor(options: EnrolmentRequestOptions) {
    this.#options = options
    this.#host = options.host
    this.#ownEntryStore = options.ownEntryStore
  }

  /** Makes one attempt at this edge. If the edge may have missed a replacement, it tries twice. */
  async enrol(edge: EdgeAccess, options: AttemptOptions): Promise<void> {
    try {
      await this.#sendRequest(edge, options)
    } catch (error) {
      const others = getEdges(this.#host).configured.filter((other) => other !== edge)
      const mayHaveMissedReplacement =
        isOtherIdentityEnrolled(error as WaypostError) && others.length > 0
      if (!mayHaveMissedReplacement) {
        throw error
      }

      // This edge has another identity for our user, which may since have been replaced elsewhere.
      // Enrolling at the other edges tells us the user's earlier identities, which we then send.
      await Promise.allSettled(others.map((other) => this.#sendRequest(other)))
      await this.#sendRequest(edge)
    }
  }

  async #sendRequest(edge: EdgeAccess, { withNewToken = false } = {}): Promise<void> {
    const { replaceOption, hasToken } = getAccount(this.#host)

    // We replace the identity only once at each edge. Doing so again could undo a later replacement
    // by another device.
    const replacement = this.#enrolledEdges.has(edge) ? undefined : replaceOption

    // An edge that admits everyone has no directory.
    if (!hasToken && (await edge.info())?.checksAccess === false) {
      return
    }

    const body: EnrolRequest = {
      device: await this.#options.deviceId(),
      keys: await encodeOwnKeyRecord(this.#host),
      // `any` replaces whichever identity the user has. Otherwise we pass on the replacements that
      // we know of, in case this edge has missed one.
      replaces: replacement?.identity ? 'any' : (this.#ownEntryStore.entry?.previousIds ?? []),
      note: replacement?.note ? toBase64url(replacement.note) : this.#ownEntryStore.entry?.note,
    }

    const headers = deviceHeaders(await this.#options.deviceCredentials())
    const init = { method: 'PUT', headers, body: JSON.stringify(body), withNewToken }

    const { user } = await requestDirectory<EnrolmentAnswer>(edge, 'v1/users/me', init)
    if (user !== undefined) {
      this.#ownEntryStore.accept(user)
    }

    this.#enrolledEdges.add(edge)
    await this.#ownEntryStore.storeEnrolment()
  }
}
