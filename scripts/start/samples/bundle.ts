// Bundles a program from a sample's page with the client's sources. The program comes from a
// request, so it may import only the packages that the guides use, and no file on this machine.

import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { context, type PluginBuild } from 'esbuild'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { resolveToSource } from '../../package-sources.ts'
import { root } from '../../paths.ts'

/** This folder has the editors, and finds the other packages in the root. */
const EDITORS_FOLDER = join(root, 'test/features/documents/editors')
const EDITOR_PACKAGE = /^(?:@(?:tiptap|codemirror)\/[\w-]+|y-codemirror\.next)$/
const ROOT_PACKAGE = /^(?:react|react-dom|yjs|zod)(?:\/[\w-]+)?$/

const PROGRAM = 'program'

/** Bundles one program at a time. Only the first has to wait until the client is parsed. */
export class ProgramBundler {
  readonly #queue = new SerialQueue()
  #code = ''
  #installing: Promise<unknown> | undefined

  readonly #context = context({
    entryPoints: [PROGRAM],
    absWorkingDir: root,
    bundle: true,
    format: 'esm',
    target: 'es2024',
    jsx: 'automatic',
    external: ['node:*'],
    plugins: [{ name: PROGRAM, setup: (build) => this.#setUp(build) }],
    logLevel: 'silent',
    write: false,
  })

  bundle(code: string): Promise<string> {
    return this.#queue.run(async () => {
      this.#code = code
      this.#installing = undefined

      const { outputFiles } = await (await this.#context).rebuild()
      return outputFiles.map(({ text }) => text).join('')
    })
  }

  #setUp({ onLoad, onResolve, resolve }: PluginBuild): void {
    const inProgram = { filter: /./, namespace: PROGRAM }

    // Without `resolveDir`, esbuild does not expand an import with a computed path into files.
    onResolve({ filter: /^program$/ }, () => ({ path: 'line', namespace: PROGRAM }))
    onLoad(inProgram, () => ({ contents: this.#code, loader: 'tsx' }))

    onResolve(inProgram, async ({ path, kind }) => {
      const source = resolveToSource(path)
      if (source !== undefined) {
        return { path: source }
      }

      if (EDITOR_PACKAGE.test(path)) {
        this.#installing ??= installEditors()
        await this.#installing
      } else if (!ROOT_PACKAGE.test(path)) {
        return { errors: [{ text: `A sample cannot import '${path}'.` }] }
      }

      return resolve(path, { kind, resolveDir: EDITORS_FOLDER })
    })
  }
}

/** Installing blocks its process, so it gets one of its own. */
function installEditors(): Promise<unknown> {
  const script = join(root, 'scripts', 'install-folder.ts')
  return promisify(execFile)(process.execPath, [script, EDITORS_FOLDER])
}
