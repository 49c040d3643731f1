// The identities that are stored on a device, as an application manages them.

import type { PeerId } from './peers.ts'

/** Manages persistent identities, which outlive a page. */
export interface Identities {
  /**
   * Lists the identities on this device.
   *
   * @example
   * for (const { name, id } of await identities.list()) console.log(name, id)
   */
  list(): Promise<readonly PersistentIdentity[]>
  /**
   * Returns an encrypted backup, as text, that restores the identity on this or another device. If
   * the identity is locked, pass its passphrase as `unlock`.
   *
   * @example
   * const backup = await identities.export('ada', 'correct horse battery staple')
   * await identities.import('ada', backup, 'correct horse battery staple') // On another device
   */
  export(name: string, passphrase: string, options?: { readonly unlock?: string }): Promise<string>
  /**
   * Restores an identity from a backup, and resolves to its id. If `lock` is set, opening the
   * identity on this device requires that passphrase.
   *
   * @example
   * await identities.import('ada', backup, 'correct horse battery staple')
   * const waypost = createClient({ edge: '/edge', identity: 'ada' })
   */
  import(
    name: string,
    backup: string,
    passphrase: string,
    options?: { readonly lock?: string },
  ): Promise<PeerId>
  /**
   * Deletes the identity and all data stored with it, and closes its clients. Without a backup,
   * this cannot be undone.
   *
   * @example
   * await identities.forget('ada')
   */
  forget(name: string): Promise<void>
}

/** An identity that is stored on this device, as listed by `identities.list()`. */
export interface PersistentIdentity {
  readonly name: string
  /** Undefined if the stored identity is damaged. */
  readonly id: PeerId | undefined
  /** True if opening the identity requires a passphrase. */
  readonly locked: boolean
}

/**
 * Returns the secret from which an identity is derived: the result of `createIdentitySecret` (or
 * the `Response` that contains it), `passkeySecret` or `recoveryPhraseSecret`, or 32 secret random
 * bytes. It is called only if this device does not have the identity yet, or if the edge has
 * refused the stored one as replaced or conflicting. If it fails, the client does not start, and
 * nothing is stored.
 */
export type IdentitySecret = () =>
  | string
  | Uint8Array
  | Response
  | Promise<string | Uint8Array | Response>
