// A feature takes part in shared test machinery by having a file with an agreed name among its
// tests, such as pages/page-sdk.ts. This finds those files, so that no list has to name them.

import { readdirSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { root } from '../../scripts/paths.ts'

/**
 * Returns the paths from the repository's root, in the order of their folders' names. The order
 * therefore stays the same when a feature moves to another tier.
 */
export function findFeatureFiles(name: string): string[] {
  const folderOf = (path: string) => basename(dirname(path))
  return findBelow('test', name).sort((a, b) => folderOf(a).localeCompare(folderOf(b), 'en'))
}

function findBelow(folder: string, name: string): string[] {
  return readdirSync(join(root, folder), { withFileTypes: true }).flatMap((entry) => {
    const path = `${folder}/${entry.name}`
    if (entry.isDirectory()) {
      return ['node_modules', 'dist'].includes(entry.name) ? [] : findBelow(path, name)
    }

    return entry.name === name ? [path] : []
  })
}
