// Remembers which document an application's arguments have led to. Deriving its id again would take
// the post-quantum cryptography, which a page does not have at first.

import { equalBytes, utf8 } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { EarlyStorage } from '../core/internals.ts'
import type { Target } from './arguments.ts'
import { FOLDERS } from './device-log.ts'

type Owner = Pick<EarlyStorage, 'storage' | 'suite' | 'identityId'>
export type Shortcut = Target & { readonly password: string | undefined }

/** Resolves to the document's id. */
export async function readShortcut(owner: Owner, shortcut: Shortcut): Promise<string | undefined> {
  const id = await owner.storage.get(await keyOf(owner, shortcut))
  return id && new TextDecoder().decode(id)
}

export async function saveShortcut(owner: Owner, shortcut: Shortcut, id: string): Promise<void> {
  if ((await readShortcut(owner, shortcut)) !== id) {
    await owner.storage.commit(new Map([[await keyOf(owner, shortcut), utf8(id)]]))
  }
}

/** Resolves to the storage keys of all shortcuts to a document. */
export async function shortcutsTo(storage: Owner['storage'], id: string): Promise<string[]> {
  const shortcuts = await storage.list(FOLDERS.shortcut)
  return shortcuts.filter(([, target]) => equalBytes(target, utf8(id))).map(([key]) => key)
}

/** The identity counts, because a name may lead to another document after a replacement. */
async function keyOf({ suite, identityId }: Owner, { name, url, room, password }: Shortcut) {
  const text = JSON.stringify({ identityId, name, id: url && toBase64url(url.id), room, password })
  return FOLDERS.shortcut + toBase64url(await suite.hash.sha256(utf8(text)))
}
