// Installs the packages of a folder that has its own lockfile. package-folders.ts lists them.
// As a command, it installs the folders that are its arguments.

import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join, relative, resolve } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { root } from './paths.ts'

/** How long to wait for an installation in another process before failing. */
const LOCK_WAIT_MS_MAX = 15 * 60_000

/**
 * Installs a folder's packages, unless they already match its lockfile. Several processes may call
 * this at once. A relative path starts at the repository's root.
 */
export function installFolder(path: string): void {
  const folder = resolve(root, path)
  const lockfile = readFileSync(join(folder, 'package-lock.json'))
  const modules = join(folder, 'node_modules')
  const marker = join(modules, '.installed-lock')
  const isInstalled = () => existsSync(marker) && readFileSync(marker).equals(lockfile)
  if (isInstalled()) {
    return
  }

  withInstallLock(() => {
    if (isInstalled()) {
      return // Another process installed the folder while this one waited.
    }

    process.stderr.write(`Installing the packages of ${relative(root, folder)} …\n`)
    npmCi(folder)
    mkdirSync(modules, { recursive: true })
    writeFileSync(marker, lockfile)
  })
}

/** SQLite offers Node's only file lock that the system releases when its owner is killed. */
function withInstallLock(install: () => void): void {
  const path = join(root, 'node_modules', '.install-folder.lock')
  const lock = new DatabaseSync(path, { timeout: LOCK_WAIT_MS_MAX })

  try {
    lock.exec('BEGIN EXCLUSIVE')
    install()
  } finally {
    lock.close()
  }
}

function npmCi(folder: string): void {
  // Vite's build sets NODE_ENV to production, in which npm would skip development dependencies.
  const command = 'npm ci --include=dev --ignore-scripts --no-audit --loglevel=error'
  const result = spawnSync(command, { cwd: folder, encoding: 'utf8', shell: true })
  if (result.status !== 0) {
    throw new Error(`\`npm ci\` failed in ${folder}:\n${result.error?.message ?? result.stderr}`)
  }
}

if (import.meta.main) {
  for (const folder of process.argv.slice(2)) {
    installFolder(folder)
  }
}
