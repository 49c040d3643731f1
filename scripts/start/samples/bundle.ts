// Bundles a program from a sample's page with the client's sources. The program comes from a
// request, so it may import only the packages that the guides use, and no file on this machine.

import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { build, type Plugin } from 'esbuild'
import { resolveToSource } from '../../package-sources.ts'
import { root } from '../../paths.ts'

/** This folder has the editors, and finds the other packages in the root. */
const EDITORS_FOLDER = join(root, 'test/features/documents/editors')
const EDITOR_PACKAGE = /^(?:@(?:tiptap|codemirror)\/[\w-]+|y-codemirror\.next)$/
const ROOT_PACKAGE = /^(?:react|react-dom|yjs|zod)(?:\/[\w-]+)?$/

export async function bundleProgram(code: string): Promise<string> {
  const { outputFiles } = await build({
    // Without `resolveDir`, esbuild does not expand an import with a computed path into files.
    stdin: { contents: code, loader: 'tsx' },
    absWorkingDir: root,
    bundle: true,
    format: 'esm',
    target: 'es2024',
    jsx: 'automatic',
    external: ['node:*'],
    plugins: [guidePackages],
    logLevel: 'silent',
    write: false,
  })

  return outputFiles.map(({ text }) => text).join('')
}

const guidePackages: Plugin = {
  name: 'guide-packages',
  setup({ onResolve, resolve }) {
    let installing: Promise<unknown> | undefined

    // A relative import cannot be resolved from the program, so only the others need a check.
    onResolve({ filter: /^[^.]/ }, async ({ importer, path, kind }) => {
      if (importer !== '<stdin>') {
        return undefined
      }

      const source = resolveToSource(path)
      if (source !== undefined) {
        return { path: source }
      }

      if (EDITOR_PACKAGE.test(path)) {
        installing ??= installEditors()
        await installing
      } else if (!ROOT_PACKAGE.test(path)) {
        return { errors: [{ text: `A sample cannot import '${path}'.` }] }
      }

      return resolve(path, { kind, resolveDir: EDITORS_FOLDER })
    })
  },
}

/** Installing blocks its process, so it gets one of its own. */
function installEditors(): Promise<unknown> {
  const script = join(root, 'scripts', 'install-folder.ts')
  return promisify(execFile)(process.execPath, [script, EDITORS_FOLDER])
}
