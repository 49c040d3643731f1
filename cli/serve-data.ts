// The data folder of `npx waypost serve`.
//
// Except for a site that Vite builds, everything is written to the data folder, so the
// application's folder can be read-only:
//
//   settings.env   secrets and settings
//   state/         the Durable Objects, and the cache
//   worker/        the generated Worker and the copy of the site, which are replaced on each start,
//                  and the scripts of recent releases
//   lock           held while the server runs

import { accessSync, constants, globSync, mkdirSync, readFileSync, realpathSync } from 'node:fs'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { CommandError } from './command-error.ts'

export interface DataFolder {
  readonly settingsFile: string
  /** The folder `state/`. */
  readonly state: string
  /** The folder `worker/`. */
  readonly work: string
  /** Closing it releases the folder. */
  readonly lock: DatabaseSync
}

/** Creates the folder if necessary. Throws if another server is using it. */
export function lockDataFolder(folder: string): DataFolder {
  const { path, lock } = lockFolder(folder)
  const state = join(path, 'state')
  refuseOrphan(state)

  return { settingsFile: join(path, 'settings.env'), state, work: join(path, 'worker'), lock }
}

/**
 * workerd lets two processes use one folder, which would run each object twice. We use SQLite's
 * lock because the operating system releases it when the process dies, so it cannot go stale.
 */
function lockFolder(folder: string) {
  try {
    for (const name of ['worker', 'state']) {
      mkdirSync(join(folder, name), { recursive: true, mode: 0o700 })
    }

    // SQLite would open a read-only folder without complaint.
    accessSync(folder, constants.W_OK)
    const lock = new DatabaseSync(join(folder, 'lock'))
    lock.exec('BEGIN EXCLUSIVE')

    // systemd's state folder is a symbolic link, and the bundler resolves relative imports from the
    // real path.
    return { path: realpathSync(folder), lock }
  } catch (error) {
    const { message } = error as Error
    if (/is locked/.test(message)) {
      throw new CommandError(
        `Another server is using ${folder}.`,
        'Stop it, or choose another folder with --data.',
      )
    }

    throw new CommandError(
      `The data folder ${folder} cannot be written: ${message}.`,
      'Check its free space and permissions, or choose another folder with --data.',
    )
  }
}

/**
 * If this command is killed with SIGKILL, its workerd keeps running without the lock, which a child
 * process cannot inherit.
 */
function refuseOrphan(state: string): void {
  const isOrphan = (pid: string) => {
    try {
      return readFileSync(`/proc/${pid}/cmdline`, 'utf8').includes(`\0--data-dir\0${state}\0`)
    } catch {
      return false // The process has just exited.
    }
  }

  const pid = globSync('[0-9]*', { cwd: '/proc' }).find(isOrphan)
  if (pid === undefined) {
    return
  }

  throw new CommandError(
    `The workerd of an earlier server is still using ${state}.`,
    `Run \`kill -9 ${pid}\`.`,
  )
}
