// Lists the files of a built site, and finds those whose names contain a content hash.

import { readdirSync, statSync } from 'node:fs'
import { join, posix } from 'node:path'

/**
 * Matches the content hash that bundlers put before a file extension: eight base64url characters,
 * or at least eight hex digits.
 */
const HASH = /[.-]([\w-]{8}|[\da-f]{8,})(?:\.[a-z\d]+)+$/
/**
 * Ordinary names are made of these parts, as in facebook, SemiBold, 20260101, 1200x630 and dark-2x.
 */
const NAME_PARTS = {
  word: '[A-Z]?[a-z]{2,}',
  acronym: '[A-Z]{2,}(?![a-z])',
  number: '\\d+x?',
  separator: '[_-]',
}
const ORDINARY_NAME = new RegExp(`^(?:${Object.values(NAME_PARTS).join('|')})+$`)
/** Files and folders with these names are never published. */
const PRIVATE_NAME = /^(?:node_modules|\.(?!well-known$|assetsignore$).*)$/

/** Returns the URL paths of all files in the site. */
export function listFiles(source: string, folder = '/'): string[] {
  return readdirSync(join(source, folder))
    .filter((name) => !PRIVATE_NAME.test(name))
    .sort()
    .flatMap((name) =>
      statSync(join(source, folder, name)).isDirectory()
        ? listFiles(source, `${folder}${name}/`)
        : folder + name,
    )
}

/** Returns the files in `hashedFolders`, which can be trusted never to change. */
export function hashedFiles(files: readonly string[]): string[] {
  const folders = hashedFolders(files)
  return files.filter((file) => folders.some((folder) => file.startsWith(folder)))
}

/**
 * Returns the topmost folders below `parent` that hold only files with content hashes. The site's
 * root never counts, because its rule would cover every URL, even those that are not files.
 */
export function hashedFolders(files: readonly string[], parent = '/'): string[] {
  return listSubfolders(files, parent).flatMap((folder) => {
    const filesInFolder = files.filter((file) => file.startsWith(folder))
    return areAllHashed(filesInFolder) ? [folder] : hashedFolders(filesInFolder, folder)
  })
}

/** Returns the folders directly in `parent`, as paths that end with a slash. */
function listSubfolders(files: readonly string[], parent: string): string[] {
  const subfolders = new Set<string>()
  for (const file of files) {
    const slashIndex = file.indexOf('/', parent.length)
    if (slashIndex !== -1) {
      subfolders.add(file.slice(0, slashIndex + 1))
    }
  }

  return [...subfolders]
}

/**
 * A wrong guess would leave an outdated file in browser caches for a year. So every name must seem
 * to have a hash, and at least half of those must also look random.
 */
function areAllHashed(files: readonly string[]): boolean {
  const hashes = files.flatMap((file) => HASH.exec(posix.basename(file))?.[1] ?? [])
  const randomCount = hashes.filter(looksRandom).length

  return hashes.length === files.length && 2 * randomCount >= files.length
}

function looksRandom(hash: string): boolean {
  return !ORDINARY_NAME.test(hash)
}
