// A *shortcut* records which document id a set of arguments to `openDocument()` has led to.
// Deriving the id takes the post-quantum cryptography, which a page has not loaded when it starts.
// With a shortcut, it can find and show its stored copy before that (preview.ts).

import { equalBytes, utf8 } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { EarlyStorage } from '../core/internals.ts'
import type { DocumentTarget } from './arguments.ts'
import { FOLDERS } from './storage-keys.ts'

type ShortcutStore = Pick<EarlyStorage, 'storage' | 'suite' | 'identityId'>

/**
 * What the application has passed to `openDocument()`: a name, a URL, or a room with its password.
 */
export interface OpenArguments extends DocumentTarget {
  /**
   * The result of the password's slow derivation. We hash this instead of the password, because
   * whoever reads the storage could brute-force a fast hash of the password.
   */
  readonly seed?: Uint8Array | undefined
}

/** Resolves to the document's id. */
export async function readShortcut(
  store: ShortcutStore,
  args: OpenArguments,
): Promise<string | undefined> {
  const key = await storageKey(store, args)
  const id = await store.storage.get(key)
  return id && new TextDecoder().decode(id)
}

export async function saveShortcut(
  store: ShortcutStore,
  args: OpenArguments,
  id: string,
): Promise<void> {
  if ((await readShortcut(store, args)) !== id) {
    const key = await storageKey(store, args)
    await store.storage.commit(new Map([[key, utf8(id)]]))
  }
}

/** Resolves to the storage keys of all shortcuts to a document. */
export async function listShortcutKeys(
  storage: ShortcutStore['storage'],
  id: string,
): Promise<string[]> {
  const shortcuts = await storage.list(FOLDERS.shortcut)
  return shortcuts.filter(([, storedId]) => equalBytes(storedId, utf8(id))).map(([key]) => key)
}

/**
 * The key is a hash of the arguments and of the identity, because a name may lead to another
 * document once the identity has been replaced.
 */
async function storageKey(
  { suite, identityId }: ShortcutStore,
  { name, url, room, seed }: OpenArguments,
) {
  // A URL contains the document's id already. Its shortcut says that this identity has opened it.
  const idInUrl = url && toBase64url(url.id)
  const seedText = seed && toBase64url(seed)
  const text = JSON.stringify({ identityId, name, id: idInUrl, room, seed: seedText })
  const hash = await suite.hash.sha256(utf8(text))

  return FOLDERS.shortcut + toBase64url(hash)
}
