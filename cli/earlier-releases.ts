// Keeps the scripts of recent releases in the site, because a tab that was opened before a deploy
// still loads code on demand. Their names contain a hash, so they cannot clash with newer ones.

import { cpSync, existsSync, mkdirSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { DAY_MS } from '../protocol/core/base/units.ts'
import { filesOf, hashedFolders } from './site.ts'

/** How long a release's scripts stay published after the next release has replaced it. */
export const RELEASE_KEPT_MS = 14 * DAY_MS
/** Cloudflare limits the number of files in a Worker. */
export const RELEASES_MAX = 20

/**
 * Adds the scripts of earlier releases to the prepared `site`. `archive` has one folder for each
 * release, named after its time. Call `record` once the site has been published.
 */
export function addEarlierReleases(site: string, archive: string, nowMs = Date.now()) {
  const ownScripts = hashedScriptsOf(site)

  const times = releaseTimes(archive)
  const kept = times
    .filter((_, index) => nowMs - (times[index + 1] ?? nowMs) < RELEASE_KEPT_MS)
    .slice(-RELEASES_MAX)
  for (const time of kept) {
    cpSync(join(archive, String(time)), site, { recursive: true, force: false })
  }

  return {
    record(): void {
      for (const time of times.filter((each) => !kept.includes(each))) {
        rmSync(join(archive, String(time)), { recursive: true })
      }

      // Publishing the same scripts again must not push older releases out.
      const last = kept.at(-1)
      if (last !== undefined && filesOf(join(archive, String(last))).join() === ownScripts.join()) {
        return
      }

      const folder = join(archive, String(nowMs))
      mkdirSync(folder, { recursive: true })
      for (const file of ownScripts) {
        cpSync(join(site, file), join(folder, file))
      }
    },
  }
}

function hashedScriptsOf(site: string): string[] {
  const files = filesOf(site)
  const folders = hashedFolders(files)

  return files
    .filter((file) => /\.(m?js|css|wasm)$/.test(file))
    .filter((file) => folders.some((folder) => file.startsWith(folder)))
}

function releaseTimes(archive: string): number[] {
  const names = existsSync(archive) ? readdirSync(archive) : []

  return names
    .filter((name) => /^\d+$/.test(name))
    .map(Number)
    .sort((one, other) => one - other)
}
