// Finds the files of a Vite build that have a hash of their content in their names. A mistake would
// leave an outdated file in browsers' caches for a year, so we go by how the bundler named them.

import type { ResolvedConfig, Rollup } from 'vite'

/** The end of the default name of a Web Worker's files, which is `[name]-[hash].[ext]`. */
const DEFAULT_HASH = /-[\w-]{8}\.\w+$/

/** Returns their URL paths. Files from `public/` are not part of the bundle. */
export function findHashedFiles(
  bundle: Rollup.OutputBundle,
  { assetFileNames }: Rollup.NormalizedOutputOptions,
  { assetsDir }: Pick<ResolvedConfig['build'], 'assetsDir'>,
): string[] {
  function isHashed(file: Rollup.OutputChunk | Rollup.OutputAsset): boolean {
    // A chunk's preliminary name has a placeholder instead of the hash.
    if (file.type === 'chunk') {
      return file.preliminaryFileName !== file.fileName
    }

    // Vite builds Web Workers separately, and adds their files under finished names.
    if (file.names.length === 0) {
      return file.fileName.startsWith(assetsDir) && DEFAULT_HASH.test(file.fileName)
    }

    const pattern =
      typeof assetFileNames === 'string'
        ? assetFileNames
        : assetFileNames(file as Rollup.PreRenderedAsset)
    return pattern.includes('[hash')
  }

  // A source map is named after its file.
  return Object.values(bundle)
    .filter((file) => isHashed(bundle[file.fileName.replace(/\.map$/, '')] ?? file))
    .map(({ fileName }) => `/${fileName}`)
}
