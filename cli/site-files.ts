// Lists the files of a built site, and finds those whose names contain a content hash.

import { readdirSync, statSync } from 'node:fs'
import { join, posix } from 'node:path'

/**
 * Matches the content hash that bundlers put before a file extension: eight base64url characters,
 * or at least eight hex digits.
 */
const HASH = /[.-]([\w-]{8}|[\da-f]{8,})(?:\.[a-z\d]+)+$/
/**
 * Matches text that only looks like a hash, such as facebook, SemiBold, 20260101, 1200x630 and
 * dark-2x.
 */
const NOT_RANDOM = /^(?:[A-Z]?[a-z]{2,}|[A-Z]{2,}(?![a-z])|\d+x?|[_-])+$/
/** Files and folders with these names are never published. */
const PRIVATE_NAME = /^(?:node_modules|\.(?!well-known$|assetsignore$).*)$/

/** Returns the files whose names contain a hash of their content, so that they never change. */
export function hashedFiles(files: readonly string[]): string[] {
  const folders = hashedFolders(files)
  return files.filter((file) => folders.some((folder) => file.startsWith(folder)))
}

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

/**
 * Returns the topmost folders in which every file name has a content hash. A wrong guess would
 * leave an outdated file in browser caches for a year, so at least half of the hashes must also
 * look random.
 */
export function hashedFolders(files: readonly string[], folder = '/'): string[] {
  const filesInFolder = files.filter((file) => file.startsWith(folder))
  const hashes = filesInFolder.map((file) => HASH.exec(posix.basename(file))?.[1])
  const randomHashes = hashes.filter((hash) => hash !== undefined && !NOT_RANDOM.test(hash))

  const allHaveHashes = !hashes.includes(undefined)
  const halfLookRandom = randomHashes.length * 2 >= hashes.length
  if (allHaveHashes && halfLookRandom && folder !== '/') {
    return [folder]
  }

  const subfolders = filesInFolder.flatMap(
    (file) => /^[^/]+\//.exec(file.slice(folder.length))?.[0] ?? [],
  )
  return [...new Set(subfolders)].flatMap((name) => hashedFolders(filesInFolder, folder + name))
}
