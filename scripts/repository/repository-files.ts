// Lists the repository's files for the project tests: everything that git tracks or would add,
// which excludes node_modules and build output.

import { spawnSync } from 'node:child_process'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { root } from '../paths.ts'

export function trackedFiles(): readonly string[] {
  // CI may check out and test as different users, in which case git refuses to run by default.
  const trust = ['-c', 'safe.directory=*']
  const list = ['ls-files', '--cached', '--others', '--exclude-standard', '-z']
  const git = spawnSync('git', [...trust, ...list], { cwd: root, encoding: 'utf8' })
  const paths = git.status === 0 ? git.stdout.split('\0') : filesBelow()

  return paths.filter((path) => path !== '' && existsSync(join(root, path)))
}

/** Lists the same files without git, for example in the source archive of a release. */
function filesBelow(): readonly string[] {
  const ignored = /(?:^|\/)(?:\.git|\.wrangler|node_modules|dist|coverage)(?:\/|$)|\.(?:log|tgz)$/
  return readdirSync(root, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => relative(root, join(entry.parentPath, entry.name)).replaceAll('\\', '/'))
    .filter((path) => !ignored.test(path))
}

export const read = (path: string): string => readFileSync(join(root, path), 'utf8')
export const readJson = (path: string) => JSON.parse(read(path))
export const exists = (path: string): boolean => existsSync(join(root, path))
