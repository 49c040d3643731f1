// Creates copies of the repository with some features removed, for the feature removal tests.

import {
  cpSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { featureFolders } from '../../../scripts/layout.ts'
import { root } from '../../../scripts/paths.ts'
import { withDependents } from './feature-bases.ts'

export function featuresOf(layers: readonly string[]): readonly string[] {
  return [...new Set(layers.flatMap((layer) => [...featureFolders(layer).keys()]))]
}

/**
 * Copies the given layers and the protocol, leaving out the given features and those that depend on
 * them. The caller must delete the copy.
 */
export function copyWithout(features: readonly string[], layers: readonly string[]): string {
  const copy = mkdtempSync(join(tmpdir(), 'waypost-without-'))
  for (const name of [
    ...layers,
    'protocol',
    'package.json',
    'tsconfig.base.json',
    'wrangler.toml',
  ]) {
    cpSync(join(root, name), join(copy, name), { recursive: true })
  }

  symlinkSync(join(root, 'node_modules'), join(copy, 'node_modules'), 'junction')

  const removed = features.flatMap((each) => withDependents(each))
  for (const layer of [...layers, 'protocol']) {
    const folders = featureFolders(layer)
    const tops = ['', 'startup', 'experimental']
      .map((top) => join(copy, layer, top))
      .filter(existsSync)

    for (const feature of removed) {
      const folder = folders.get(feature)
      if (folder !== undefined) {
        rmSync(join(copy, folder), { recursive: true, force: true })
      }

      for (const top of tops) {
        // The feature's own entry point, if it has one.
        rmSync(join(top, `${feature}.ts`), { force: true })
        removeExports(top, feature)
      }
    }
  }

  removeEntryPoints(copy)

  if (layers.includes('workers')) {
    removeObjectClasses(copy)
  }

  return copy
}

function removeEntryPoints(copy: string): void {
  const path = join(copy, 'package.json')
  const manifest = JSON.parse(readFileSync(path, 'utf8'))

  for (const [entry, target] of Object.entries<{ default?: string }>(manifest.exports)) {
    const [, name] = /^\.\/dist\/(client\/.+)\.js$/.exec(target.default ?? '') ?? []
    if (name !== undefined && !existsSync(join(copy, `${name}.ts`))) {
      delete manifest.exports[entry]
    }
  }

  writeFileSync(path, JSON.stringify(manifest))
}

function removeObjectClasses(copy: string): void {
  const path = join(copy, 'wrangler.toml')
  const exported = readFileSync(join(copy, 'workers', 'index.ts'), 'utf8')
  const bindings = /^.*class_name = "(\w+)".*\n/gm
  const left = readFileSync(path, 'utf8').replace(bindings, (line, name) =>
    exported.includes(name) ? line : '',
  )
  writeFileSync(path, left)
}

/**
 * Removes the lines that re-export a feature from the files that assemble a layer. Nothing else in
 * those files refers to features.
 */
function removeExports(folder: string, feature: string): void {
  const exports = new RegExp(
    `^export (?:type )?\\{[^}]*\\} from '\\.[^']*/${feature}/[^']*'\\n`,
    'gm',
  )

  for (const name of readdirSync(folder).filter((file) => file.endsWith('.ts'))) {
    const path = join(folder, name)
    const source = readFileSync(path, 'utf8')
    const left = source.replace(exports, '')
    if (left === source) {
      continue
    }

    // TypeScript does not treat a file without imports or exports as a module.
    writeFileSync(path, /^(?:import|export) /m.test(left) ? left : `${left}export {}\n`)
  }
}
