// Inspects the application in the folder where a command runs.

import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, join, resolve } from 'node:path'
import { CommandError } from './terminal.ts'

const WORK_ROOT = '.waypost'

export interface PackageJson {
  readonly name?: string
  readonly version?: string
  readonly type?: string
  readonly packageManager?: string
  readonly scripts?: Readonly<Record<string, string>>
  readonly dependencies?: Readonly<Record<string, string>>
  readonly devDependencies?: Readonly<Record<string, string>>
  readonly allowScripts?: Readonly<Record<string, boolean>>
}

/** Returns undefined if the folder has no package.json. */
export function readPackageJson(folder: string): PackageJson | undefined {
  const path = join(folder, 'package.json')
  return existsSync(path) ? JSON.parse(readFileSync(path, 'utf8')) : undefined
}

/** Creates a folder for Waypost's own files, which git ignores. */
export function ensureWorkFolder(name: 'releases' | 'serve'): string {
  const path = resolve(WORK_ROOT, name)
  mkdirSync(path, { recursive: true })
  writeFileSync(join(WORK_ROOT, '.gitignore'), '*\n')

  return path
}

export class Project {
  readonly folder: string

  constructor(folder: string) {
    this.folder = resolve(folder)
  }

  /**
   * The name of the Worker. There is no fixed default, because two applications with the same name
   * would overwrite each other.
   */
  get name(): string {
    const packageName = readPackageJson(this.folder)?.name ?? basename(this.folder)
    const unscoped = packageName.replace(/^@.*\//, '')

    const words = unscoped.toLowerCase().match(/[a-z\d]+/g)
    if (words !== null) {
      return words.join('-')
    }

    throw new CommandError(
      `Cannot derive a Worker name from "${unscoped}", because it has no ASCII letters or digits.`,
      'Put a `name` of letters and digits into package.json.',
    )
  }
}
