// What a device keeps of a vault apart from its log: our role, small records such as the ACL, and
// whether files wait for their upload. A stored copy of the log writes through it too, so that
// everything about one vault is committed in order.

import { utf8 } from '../../../../protocol/core/base/formats/bytes.ts'
import type { DocumentRole } from '../../../../protocol/features/documents/entry.ts'
import type { DeviceView } from '../../../../protocol/features/documents/sync-types.ts'
import { type Changes, openTabChannel, type Storage, WriteBuffer } from '../../../host/index.ts'
import { FOLDERS, queueFolder } from './storage-keys.ts'

/** Stored in place of a role that this client has lost. */
const LOST_ROLE = 'none'

const toRoleKey = (id: string | undefined) => `${FOLDERS.log}${id}/role`

/** The storage of one identity's vaults. A page can open it before its client has started. */
export interface VaultStore {
  readonly identityId: string
  readonly network: string
  readonly storage: Storage

  /** The storage of `attachments`, where files wait for their upload. */
  readonly files: Storage

  /** False for a temporary identity, whose storage lives only in memory. */
  readonly isPersistent: boolean

  /** True once the browser has deleted this site's storage. */
  isEvicted(): boolean

  commit(changes: Changes): Promise<void>
}

/** What a store has of one vault. */
export interface StoredVault {
  readonly id: string
  readonly role: DocumentRole | typeof LOST_ROLE | undefined
  readonly hasQueuedFiles: boolean
}

/** Also returns the entries below `prefixes`, which must cover the folder of the log. */
export async function readStoredVault(store: VaultStore, id: string, prefixes = [toRoleKey(id)]) {
  const [entries, queuedFiles] = await Promise.all([
    store.storage.listTogether(prefixes),
    store.files.list(queueFolder(id), { limit: 1 }),
  ])

  const roleBytes = entries.find(([key]) => key === toRoleKey(id))?.[1]
  const role = roleBytes && (new TextDecoder().decode(roleBytes) as StoredVault['role'])

  return { id, role, hasQueuedFiles: queuedFiles.length > 0, entries }
}

/** What one tab tells all who have a vault open on this device, including itself. */
type TabNews = 'discarded' | 'files changed'

export function openVaultChannel(store: VaultStore, id: string) {
  const name = `waypost document ${store.network} ${store.identityId} ${id}`
  return store.isPersistent ? openTabChannel(name) : undefined
}

/**
 * Reports an error that no caller can catch. Unlike a throw, this does not crash a Node process.
 * That matters because a malicious edit can make an observer throw.
 */
export function reportUncaught(error: unknown): void {
  // biome-ignore lint/suspicious/noConsole: Node has no reportError
  ;(globalThis.reportError ?? console.error)(error)
}

export class LocalVault implements DeviceView {
  store: VaultStore | undefined

  /** Undefined until `load`. */
  id: string | undefined

  /** Our role when this device last knew it. */
  storedRole: StoredVault['role']

  /** True while attached files wait on this device for their upload. */
  hasQueuedFiles = false

  /** True if the device has entries of the log, which this vault skips. */
  hasUnreadLog = false

  isFrozen = false

  // The owners set these.

  /** Called after each attempt to commit, and whenever anything else here may have changed. */
  onChange = (): void => {}

  /** Until a vault reads the queue of files, we assume that there are some. */
  onFilesChange = (): void => {
    this.hasQueuedFiles = true
  }

  /** Called when any tab has given up the unsent work, including the queued files. */
  onDiscard = (): void => this.onFilesChange()

  /** The last moment at which a change is still stored. */
  onFreeze = (): void => {}

  readonly #writes = new WriteBuffer(
    (changes) => (this.store as VaultStore).commit(changes),
    () => this.onChange(),
  )
  #channel: BroadcastChannel | undefined

  load(store: VaultStore, { id, role, hasQueuedFiles }: StoredVault): void {
    this.store = store
    this.id = id
    this.storedRole = role
    this.hasQueuedFiles = hasQueuedFiles

    this.#channel = openVaultChannel(store, id)
    this.#channel?.addEventListener('message', ({ data }: MessageEvent<TabNews>) =>
      data === 'discarded' ? this.onDiscard() : this.onFilesChange(),
    )
  }

  tellTabs(news: TabNews): void {
    const channel = this.store && openVaultChannel(this.store, this.id as string)

    channel?.postMessage(news)
    channel?.close()
  }

  // ---- records ----------------------------------------------------------------------------------

  /** An undefined value deletes the entry. */
  readonly save = (key: string, value: Uint8Array | undefined): void => this.#writes.set(key, value)

  /** Tells a client whose role has been taken away from one that has never had any. */
  get hasLostRole(): boolean {
    return this.storedRole === LOST_ROLE
  }

  /** With this, a page knows its role before it has loaded the code that reads the ACL. */
  saveRole(role: DocumentRole | undefined): void {
    const value = role ?? (this.storedRole && LOST_ROLE)
    if (value !== undefined && value !== this.storedRole) {
      this.storedRole = value
      this.save(toRoleKey(this.id), utf8(value))
    }
  }

  // ---- committing -------------------------------------------------------------------------------

  /** True if the vault is loaded, and every change has been committed. */
  get isStored(): boolean {
    return this.id !== undefined && this.#writes.isEmpty
  }

  get failure(): Error | undefined {
    return this.#writes.failure
  }

  /** Writes the changes now. It never rejects: failed changes go with the next commit. */
  commit(): Promise<void> {
    return this.#writes.commit()
  }

  /** Stores nothing more. Once this resolves, the caller can delete the vault from storage. */
  freeze(): Promise<void> {
    this.onFreeze()
    this.isFrozen = true

    return this.#writes.close()
  }

  /** Resolves after a last attempt to store everything. */
  close(): Promise<void> {
    this.#channel?.close()
    return this.#writes.close()
  }
}
