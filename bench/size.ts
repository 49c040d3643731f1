// `npm run size` shows which modules a page's scripts consist of. It loads the page as the
// benchmark `script` does, so the rows add up to that benchmark's result.

import { SourceMap } from 'node:module'
import { gzipSync } from 'node:zlib'
import type { Page } from 'playwright-core'
import { bundlePackage } from '../scripts/package-scripts.ts'
import { sleep, WAYPOST } from './benchmark.ts'
import { openPairs } from './documents.ts'
import { SAME_MACHINE } from './internet.ts'
import { loadedScripts, SCRIPT_COUNTED_MS, type Script } from './site.ts'
import { openHosts } from './visits.ts'

interface Size {
  readonly gzipped: number
  readonly minified: number
}

/** A stretch of a script that comes from one module. */
interface Section {
  readonly module: string
  end: number
}

const BUNDLER = '(imports, exports and other code of the bundlers)'

const PAGES: Readonly<Record<string, (stack: AsyncDisposableStack) => Promise<Page>>> = {
  async chat(stack) {
    const guest = { library: WAYPOST } as const
    const hosts = await openHosts(stack, { app: 'chat', setups: [guest], conditions: SAME_MACHINE })
    const visit = stack.use(await hosts.visit(guest))
    await visit.timeOf('answered')

    return visit.page
  },

  async document(stack) {
    const pairs = await openPairs(stack, [WAYPOST])
    return pairs[WAYPOST].reader
  },
}

const openPage = PAGES[process.argv[2] ?? 'chat']
if (openPage === undefined) {
  console.error(`Usage: npm run size -- [${Object.keys(PAGES).join(' | ')}]`)
  process.exit(2)
}

/** A file that only imports and exports has no map. */
const mapOf = ({ map }: Script) => (map ? new SourceMap(JSON.parse(map.toString())) : undefined)

const packageFiles = await bundlePackage({ withSourceMaps: true })
const packageMaps = new Map(packageFiles.map((file) => [file.fileName, mapOf(file)]))

/** The page's source map leads into the package, and the package's own maps to our sources. */
function moduleAt(map: SourceMap | undefined, line: number, column: number): string {
  const origin = map?.findEntry(line, column)
  if (origin === undefined || !('originalSource' in origin) || !origin.originalSource) {
    return BUNDLER
  }

  const [, packageFile] = origin.originalSource.split('bench/package/')
  return packageFile === undefined
    ? origin.originalSource.replace(/^.*node_modules\/|^(\.\.\/)+/, '')
    : moduleAt(packageMaps.get(packageFile), origin.originalLine, origin.originalColumn)
}

function sectionsOf(script: Script): Section[] {
  const map = mapOf(script)
  // The map says nothing about the exports, so they would count as a part of the last module.
  const body = script.code.replace(/export\{[^}]*\};?\s*$/, '')
  const sections: Section[] = []
  let end = 0

  for (const [line, text] of body.split(/(?<=\n)/).entries()) {
    for (let column = 0; column < text.length; column++) {
      const module = moduleAt(map, line, column)
      const last = sections.at(-1)
      end++

      if (last?.module === module) {
        last.end = end
      } else {
        sections.push({ module, end })
      }
    }
  }

  return [...sections, { module: BUNDLER, end: script.code.length }]
}

const NOTHING: Size = { gzipped: 0, minified: 0 }

/** Charges each module the bytes by which it makes the compressed script grow. */
function sizesByModule(scripts: readonly Script[]): Map<string, Size> {
  const sizes = new Map<string, Size>()

  for (const script of scripts) {
    let before = NOTHING
    for (const { module, end } of sectionsOf(script)) {
      const code = Buffer.from(script.code.slice(0, end))
      const after = { gzipped: gzipSync(code).length, minified: code.length }
      const { gzipped, minified } = sizes.get(module) ?? NOTHING

      sizes.set(module, {
        gzipped: gzipped + after.gzipped - before.gzipped,
        minified: minified + after.minified - before.minified,
      })
      before = after
    }
  }

  return sizes
}

function printTable(scripts: readonly Script[]): void {
  const rows = [...sizesByModule(scripts)].sort(([, a], [, b]) => b.gzipped - a.gzipped)
  const total = (kind: keyof Size) => rows.reduce((sum, [, size]) => sum + size[kind], 0)
  const cell = (bytes: number) => bytes.toLocaleString('en').padStart(9)

  console.log('  gzipped  minified  module')
  for (const [module, { gzipped, minified }] of rows) {
    console.log(`${cell(gzipped)} ${cell(minified)}  ${module}`)
  }

  const totals = `${cell(total('gzipped'))} ${cell(total('minified'))}`
  console.log(`\n${totals}  bytes in ${scripts.length} scripts`)
}

await using stack = new AsyncDisposableStack()
console.error('Building the page, and watching which scripts Chromium loads …')
const page = await openPage(stack)
await sleep(SCRIPT_COUNTED_MS)
printTable(await loadedScripts(page))
