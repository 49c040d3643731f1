// A *shortcut* records which document id a set of arguments to `openDocument()` has led to.
// Deriving the id takes the post-quantum cryptography, which a page has not loaded when it starts.
// With a shortcut, it can find and show its stored copy before that (early-documents.ts).

import { equalBytes, utf8 } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { EarlyStorage } from '../core/internals.ts'
import type { DocumentTarget } from './arguments.ts'
import { FOLDERS } from './storage-keys.ts'

type ShortcutStore = Pick<EarlyStorage, 'storage' | 'suite' | 'identityId'>

export interface Shortcut extends DocumentTarget {
  /**
   * The result of the password's slow derivation, if a password was passed. It stands in for the
   * password, of which a shortcut must not contain a fast hash.
   */
  readonly seed?: Uint8Array | undefined
}

/** Resolves to the document's id. */
export async function readShortcut(
  store: ShortcutStore,
  shortcut: Shortcut,
): Promise<string | undefined> {
  const key = await storageKey(store, shortcut)
  const id = await store.storage.get(key)
  return id && new TextDecoder().decode(id)
}

export async function saveShortcut(
  store: ShortcutStore,
  shortcut: Shortcut,
  id: string,
): Promise<void> {
  if ((await readShortcut(store, shortcut)) !== id) {
    const key = await storageKey(store, shortcut)
    await store.storage.commit(new Map([[key, utf8(id)]]))
  }
}

/** Resolves to the storage keys of all shortcuts to a document. */
export async function listShortcutKeys(
  storage: ShortcutStore['storage'],
  id: string,
): Promise<string[]> {
  const shortcuts = await storage.list(FOLDERS.shortcut)
  return shortcuts.filter(([, target]) => equalBytes(target, utf8(id))).map(([key]) => key)
}

/**
 * The key is a hash of the arguments and of the identity, because a name may lead to another
 * document once the identity has been replaced.
 */
async function storageKey(
  { suite, identityId }: ShortcutStore,
  { name, url, room, seed }: Shortcut,
) {
  const id = url && toBase64url(url.id)
  const text = JSON.stringify({ identityId, name, id, room, seed: seed && toBase64url(seed) })
  const hash = await suite.hash.sha256(utf8(text))

  return FOLDERS.shortcut + toBase64url(hash)
}
