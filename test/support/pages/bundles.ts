// A cache in dist/ for the bundles that tests need. Bundling takes most of a second of CPU time,
// and about fifty test files need the same few bundles. A cached bundle is valid while all of its
// source files are unchanged.

import { createHash } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { type BuildOptions, build, version } from 'esbuild'
import { dist, root } from '../../../scripts/paths.ts'

interface Bundle {
  /** The stamp of each source file, by path. */
  readonly inputs: Readonly<Record<string, string>>
  readonly files: Readonly<Record<string, string>>
}

const FOLDER = join(dist, 'test-bundles')
const digest = (content: string) => createHash('sha256').update(content).digest('hex')

/** Returns the output of esbuild for these options: the text of each file, by name. */
export async function bundled(
  options: BuildOptions,
  folder = FOLDER,
): Promise<ReadonlyMap<string, string>> {
  const path = join(folder, `${digest(JSON.stringify([version, options]))}.json`)
  const { files } = readCached(path) ?? (await buildAndCache(options, path))
  return new Map(Object.entries(files))
}

function readCached(path: string): Bundle | undefined {
  try {
    const bundle: Bundle = JSON.parse(readFileSync(path, 'utf8'))
    for (const [input, cachedStamp] of Object.entries(bundle.inputs)) {
      if (stampOf(input) !== cachedStamp) {
        return undefined
      }
    }

    return bundle
  } catch {
    // The bundle is not in the cache, or a source file was deleted.
    return undefined
  }
}

async function buildAndCache(options: BuildOptions, path: string): Promise<Bundle> {
  const startedMs = Date.now()
  const { outputFiles, metafile } = await build({
    ...options,
    absWorkingDir: root,
    outdir: 'bundled',
    write: false,
    metafile: true,
  })

  // Inline source code is part of the options, so the cache key already covers it.
  const files = Object.keys(metafile.inputs).filter((input) => existsSync(join(root, input)))
  const bundle: Bundle = {
    inputs: Object.fromEntries(files.map((input) => [input, stampOf(input)])),
    files: Object.fromEntries(outputFiles.map(({ path, text }) => [basename(path), text])),
  }

  // If a file was saved during the build, its new stamp may not describe what esbuild has read.
  if (files.some((input) => Math.floor(statSync(join(root, input)).mtimeMs) > startedMs)) {
    return bundle
  }

  mkdirSync(dirname(path), { recursive: true })

  // Another process may be using the same bundle, so replace the file atomically by renaming.
  const temporaryPath = `${path}.${process.pid}`
  writeFileSync(temporaryPath, JSON.stringify(bundle))
  renameSync(temporaryPath, path)

  return bundle
}

/** Changes whenever the file is written. Hashing all sources would slow down each edge's start. */
function stampOf(input: string): string {
  const { size, mtimeNs } = statSync(join(root, input), { bigint: true })
  return `${size} ${mtimeNs}`
}
