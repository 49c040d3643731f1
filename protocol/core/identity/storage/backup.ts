// The backup of an identity is its root seed, encrypted with a passphrase and encoded as text.
//
//   'waypost-backup-1-' base64url( rounds 4 ‖ salt 16 ‖ sealed root 48 ‖ checksum 4 )
//
// The checksum is a hash of the preceding bytes. It distinguishes a damaged backup from a wrong
// passphrase, and does not help an attacker to guess the passphrase.

import { concat, equalBytes } from '../../base/formats/bytes.ts'
import { fromBase64url, toBase64url } from '../../base/formats/encoding.ts'
import { checkSize, type Hash } from '../../crypto/suite.ts'
import { IDENTITY_BACKUP_LABEL, ROOT_SEED_BYTES } from '../root-key.ts'
import {
  BOX_OVERHEAD_BYTES,
  lockBox,
  type StorageCrypto,
  unlockBox,
} from './passphrase-encryption.ts'

const PREFIX = 'waypost-backup-'
const VERSION_1_PREFIX = `${PREFIX}1-`
const CHECKSUM_BYTES = 4
const BOX_BYTES = BOX_OVERHEAD_BYTES + ROOT_SEED_BYTES

/**
 * `damaged` means that the text was changed, and `newer` that a later version of Waypost made it.
 */
export type BackupProblem = 'damaged' | 'newer' | 'wrong-passphrase'

export async function makeBackup(
  storageCrypto: StorageCrypto,
  root: Uint8Array,
  passphrase: string,
): Promise<string> {
  checkSize(root, ROOT_SEED_BYTES)
  const box = await lockBox(storageCrypto, passphrase, IDENTITY_BACKUP_LABEL, root)
  const boxChecksum = await checksum(storageCrypto.suite.hash, box)
  return VERSION_1_PREFIX + toBase64url(concat([box, boxChecksum]))
}

/**
 * Returns the root seed, or the reason why the backup cannot be opened. White space is ignored,
 * because mail programs wrap lines.
 */
export async function openBackup(
  storageCrypto: StorageCrypto,
  text: string,
  passphrase: string,
): Promise<Uint8Array | BackupProblem> {
  const compact = text.replace(/\s+/g, '')
  if (!compact.startsWith(VERSION_1_PREFIX)) {
    return /^waypost-backup-\d+-/.test(compact) ? 'newer' : 'damaged'
  }

  const bytes = fromBase64url(compact.slice(VERSION_1_PREFIX.length))
  if (bytes?.length !== BOX_BYTES + CHECKSUM_BYTES) {
    return 'damaged'
  }

  const box = bytes.subarray(0, BOX_BYTES)
  const expectedChecksum = await checksum(storageCrypto.suite.hash, box)
  if (!equalBytes(bytes.subarray(BOX_BYTES), expectedChecksum)) {
    return 'damaged'
  }

  const root = await unlockBox(storageCrypto, passphrase, IDENTITY_BACKUP_LABEL, box)
  return root ?? 'wrong-passphrase'
}

async function checksum(hash: Hash, box: Uint8Array): Promise<Uint8Array> {
  const digest = await hash.sha256(IDENTITY_BACKUP_LABEL, box)
  return digest.subarray(0, CHECKSUM_BYTES)
}
