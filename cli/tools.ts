// Finds the tools that the application has installed, and compares their versions with ours.

import { existsSync, readFileSync, realpathSync } from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join, resolve } from 'node:path'

/** The folder in which Waypost itself is installed. */
export const WAYPOST_FOLDER = dirname(
  createRequire(import.meta.url).resolve('waypost/package.json'),
)

const readManifest = (folder: string) =>
  JSON.parse(readFileSync(join(WAYPOST_FOLDER, folder, 'package.json'), 'utf8'))

/** Returns the version of the given package that Waypost's own tests use. */
export function testedVersion(name: string): string | undefined {
  // Packages that only the examples use, such as React, are listed in their own manifest.
  return readManifest('.').devDependencies[name] ?? readManifest('examples').devDependencies[name]
}

/** Returns the versions that Waypost accepts, if it depends on the given package. */
export function dependencyRange(name: string): string | undefined {
  return readManifest('.').dependencies[name]
}

/** Returns the folder of the package that code in the folder `from` would import. */
export function findPackage(name: string, from: string): string | undefined {
  const parents = createRequire(resolve(from, 'package.json')).resolve.paths(name) ?? []
  const parent = parents.find((folder) => existsSync(join(folder, name, 'package.json')))

  return parent && realpathSync(join(parent, name))
}

export function readVersion(folder: string): string {
  return JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8')).version
}

export function isAtLeast(version: string, minimum = '0'): boolean {
  return version.localeCompare(minimum, 'en', { numeric: true }) >= 0
}

export const NODE_VERSION_MIN = '26'
