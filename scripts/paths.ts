// Absolute paths for scripts and project tests, so that none of them depends on the working
// directory.

import { dirname, join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'

export const root = join(dirname(fileURLToPath(import.meta.url)), '..')
export const dist = join(root, 'dist')

/** Where the processes of tests and long runs share their compiled modules. */
export const compileCache = join(dist, 'compile-cache')

/** Replaces the separators of a Windows path, so that it can be matched or used in an import. */
export const withForwardSlashes = (path: string): string => path.replaceAll('\\', '/')

/** Converts an absolute path to the form that git prints on every system: `client/index.ts`. */
export const repositoryPath = (path: string): string => withForwardSlashes(relative(root, path))
