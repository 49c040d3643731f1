// What a client gets when it opens an identity, and what it must provide in order to sign out. Only
// a persistent identity has a lifecycle: it can be replaced by a new key, or deleted by signing
// out.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { IdentitySecret, SignOutOptions } from '../api.ts'
import type { Identity } from './identity.ts'
import type { PassStore } from './pass-store.ts'
import type { Storage } from './storage.ts'

/** Selects a persistent identity by its name. */
export type IdentityChoice =
  | string
  | {
      readonly name: string
      /** Encrypts the stored identity. */
      readonly passphrase?: string
      /** The secret from which the keys are derived, if this device does not have them yet. */
      readonly secret?: IdentitySecret
      /** The folder in which Node stores the identity. */
      readonly directory?: string
    }

/** An identity that this client uses until `release`. Other tabs may use the same key. */
export interface IdentityInUse {
  readonly identity: Identity
  /** Keeps the edges' credentials for the next page. Undefined for an ephemeral identity. */
  readonly passes?: PassStore
  /** The identities that this one has replaced on this device. */
  readonly former?: readonly Identity[]
  /** Undefined unless the identity is persistent. */
  readonly lifecycle?: IdentityLifecycle
  /** `reason` is the error with which the client closes. */
  release(reason?: WaypostError): Promise<void>
}

/** What opening an identity returns: everything above, and its storage. */
export interface OpenIdentity extends IdentityInUse {
  /** Storage that has the same lifetime as the identity. */
  readonly storage: Storage
}

export interface IdentityLifecycle {
  /** Resolves when any tab has deleted or replaced the identity, or it has been evicted. */
  readonly ended: Promise<WaypostError>
  signOut(client: SignOutClient, options?: SignOutOptions): Promise<void>
  /**
   * Replaces this identity with a new one, in three steps:
   *
   * 1. Derives the new identity from the secret that `getSecret` returns.
   * 2. Calls `handOver`, which moves the user's documents to the new identity. To do so, it can
   *    pass its argument to a second client as the option `identity`.
   * 3. Stores the new identity in place of this one.
   *
   * `abandonedSecrets` are from replacements that other devices began and never finished. They let
   * the new identity reach the documents that those devices have already moved.
   */
  replace<Result>(
    getSecret: IdentitySecret,
    handOver: (next: OpenIdentity) => Promise<Result>,
    abandonedSecrets?: readonly string[],
  ): Promise<Result>
}

/** The extension points through which features take part in signing out. */
export interface SignOutHooks {
  /** Sends what is waiting on this device, such as edits to documents, without the usual delay. */
  flush?(): Promise<unknown>
  /**
   * Sends the receipts that this device owes. Signing out waits for them, but goes on if they
   * cannot be sent in time.
   */
  flushReceipts?(): Promise<unknown>
  /**
   * Describes the stored messages that have not left this device, if there are any. It is also
   * called after the client has closed.
   */
  describeUnsentMail?(getStorage: (feature: string) => Storage): Promise<string | undefined>
  /** Tells the edge that this device no longer has the identity. */
  leave?(): Promise<unknown>
}

/** The part of a client that signing out needs. */
export interface SignOutClient {
  readonly parts: {
    readonly network: string
    /** Set if the client was connected with the option `auth`. */
    readonly login?: Login | undefined
  }
  readonly unsavedEditChecks: ReadonlySet<() => boolean>
  readonly isClosed: boolean
  /** Undefined until the first feature opens. */
  readonly features: { readonly extensions: SignOutHooks } | undefined
  close(reason?: WaypostError): Promise<void>
}

// ---- logins -------------------------------------------------------------------------------------
//
// What the core and its features need from the login of a client that was created with `auth`.
// `LoginSession` implements it, and is loaded only for such a client.

/** What the login handler issues when a user replaces their identity with a new one. */
export interface NextSecrets {
  /** Returns the new identity's secret, or throws if the server has no IDENTITY_SECRET. */
  readonly getSecret: IdentitySecret
  /**
   * The secrets of earlier attempts to replace the identity that never finished. Such an attempt
   * may already have moved some of the user's documents to the identity that it created.
   */
  readonly abandoned: readonly string[]
}

export interface Login {
  /** The user who is logged in. */
  readonly userId: string
  /** True if the application's server derives this user's identity, and so holds its keys. */
  readonly hasServerSecret: boolean

  /**
   * Takes the error that has closed the client, and returns the one to show the application. That
   * is `signed-out` if the user has to log in or connect again, and otherwise the same error.
   */
  explain(error: WaypostError | undefined): WaypostError | undefined

  /** Asks the handler to enrol another user, who has never logged in. It may decline. */
  addUser(userId: string): Promise<void>

  /**
   * Some actions, such as replacing the identity, are safe only if the handler can end logins.
   * This rejects if it cannot, and names `action` in the error.
   */
  assertRevocable(action: string): Promise<void>

  /** Rejects if the handler is unreachable, or is unable to end this login. */
  assertCanSignOut(): Promise<void>

  /**
   * Signs out in three steps:
   * 1. Makes the same check as `assertCanSignOut`.
   * 2. Calls `removeDevice`, which can still get tokens for the edge at this point.
   * 3. Ends the login, and resolves once the handler has confirmed that.
   */
  signOut(removeDevice: () => Promise<unknown>): Promise<void>

  /** Ends all of the user's logins, and closes the client. */
  signOutEverywhere(): Promise<void>

  /** Ends the user's other logins, and lets this one replace the identity. */
  beginReplacement(options: { readonly wantsSecret: boolean }): Promise<NextSecrets>
}
