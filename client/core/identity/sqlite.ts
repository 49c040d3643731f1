// Stores identities in Node, in a directory where each identity has a SQLite file
// (sqlite-database.ts) that only the user may read. This implements `Device` (database.ts).
//
// Node's modules are taken from `process`, so that bundlers for web pages have nothing to resolve.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { type Device, wrapStorageErrors } from './database.ts'
import { escapeName, unescapeName } from './file-names.ts'
import type { Files, Process, Sqlite } from './node-modules.ts'
import { SqliteDatabase } from './sqlite-database.ts'

const FILE_SUFFIX = '.sqlite'

/** Returns undefined outside Node. */
export function nodeDevice(subtle: Subtle, directory?: string): Device | undefined {
  const { process } = globalThis as { process?: Process }
  if (process?.versions?.node === undefined) {
    return undefined
  }

  const builtin = (name: string) => process.getBuiltinModule?.(name)
  const sqlite = builtin('node:sqlite') as Sqlite | undefined
  if (sqlite === undefined) {
    throw new WaypostError('unsupported', 'this version of Node has no built-in SQLite')
  }

  const files = builtin('node:fs') as Files
  const { homedir } = builtin('node:os') as { homedir(): string }
  return directoryDevice(sqlite, files, subtle, directory ?? `${homedir()}/.waypost/identities`)
}

function directoryDevice(
  { DatabaseSync }: Sqlite,
  files: Files,
  subtle: Subtle,
  directory: string,
): Device {
  const listFiles = () => (files.existsSync(directory) ? files.readdirSync(directory) : [])
  return {
    where: `in ${directory}`,
    // A browser stores a `CryptoKey` as it is, but a file can hold only the key's exported bytes.
    extractable: true,
    names: () =>
      wrapStorageErrors('SQLite', () =>
        listFiles()
          .filter((file) => file.endsWith(FILE_SUFFIX))
          .map((file) => unescapeName(file.slice(0, -FILE_SUFFIX.length))),
      ),
    open: (name) =>
      wrapStorageErrors('SQLite', () => {
        const path = `${directory}/${escapeName(name)}${FILE_SUFFIX}`
        files.mkdirSync(directory, { recursive: true, mode: 0o700 })

        // We create the file ourselves, because SQLite would let other users read it.
        //
        // Closing any descriptor of a file drops all of this process's locks on it, so we must not
        // touch a database that may be open: https://sqlite.org/howtocorrupt.html, section 2.2.
        if (!files.existsSync(path)) {
          files.closeSync(files.openSync(path, 'a', 0o600))
        }

        return new SqliteDatabase(DatabaseSync, files, path, subtle)
      }),
    erase: (name) =>
      wrapStorageErrors('SQLite', () => {
        // The prefix also matches the write-ahead log, and the files of locks and signals.
        const prefix = escapeName(name) + FILE_SUFFIX
        for (const file of listFiles()) {
          if (file.startsWith(prefix)) {
            files.rmSync(`${directory}/${file}`, { force: true })
          }
        }
      }),
  }
}
