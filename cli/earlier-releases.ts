// Keeps the hashed files of recent releases in the site, because a tab that was opened before a
// deploy still loads code, fonts and images on demand. Their names cannot clash with newer ones.

import { cpSync, existsSync, mkdirSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { DAY_MS } from '../protocol/core/base/units.ts'
import { hashedFiles, listFiles } from './site-files.ts'

/** How long a release's files stay published after the next release has replaced it. */
export const RELEASE_KEPT_MS = 14 * DAY_MS
/** Cloudflare limits the number of files in a Worker. */
export const RELEASES_MAX = 20

/**
 * Adds the files of earlier releases to the prepared `site`. `archive` has one folder for each
 * release, named after its time. Call `record` once the site has been published.
 */
export function addEarlierReleases(site: string, archive: string, nowMs = Date.now()) {
  const releaseFolder = (timeMs: number) => join(archive, String(timeMs))
  const newFiles = hashedFiles(listFiles(site))

  // A release's age counts from when the next one replaced it. The newest is being replaced now.
  const times = listReleaseTimes(archive)
  const replacedAtMs = (index: number) => times[index + 1] ?? nowMs
  const retained = times
    .filter((_, index) => nowMs - replacedAtMs(index) < RELEASE_KEPT_MS)
    .slice(-RELEASES_MAX)

  for (const time of retained) {
    cpSync(releaseFolder(time), site, { recursive: true, force: false })
  }

  function record(): void {
    const expired = times.filter((time) => !retained.includes(time))
    for (const time of expired) {
      rmSync(releaseFolder(time), { recursive: true })
    }

    // Publishing the same files again must not push older releases out.
    const last = retained.at(-1)
    if (last !== undefined && isDeepStrictEqual(listFiles(releaseFolder(last)), newFiles)) {
      return
    }

    mkdirSync(releaseFolder(nowMs), { recursive: true })
    for (const file of newFiles) {
      cpSync(join(site, file), join(releaseFolder(nowMs), file))
    }
  }

  return { record }
}

function listReleaseTimes(archive: string): number[] {
  const names = existsSync(archive) ? readdirSync(archive) : []

  return names
    .filter((name) => /^\d+$/.test(name))
    .map(Number)
    .sort((one, other) => one - other)
}
