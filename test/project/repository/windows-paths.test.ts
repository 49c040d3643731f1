// Tests the build's decisions about modules with the paths that the bundler passes on Windows.

import { expect, it } from 'vitest'
import { isPackageImport } from '../../../scripts/client-bundle.ts'

it.each([
  'C:\\waypost\\client\\index.ts',
  'd:/waypost/client/index.ts',
  '\\\\server\\waypost\\client\\index.ts',
  '/waypost/client/index.ts',
  './index.ts',
])('bundles %s into the package', (id) => {
  expect(isPackageImport(id)).toBe(false)
})

it.each(['yjs', '@noble/hashes/sha2.js', 'node:fs'])('keeps %s as an import', (id) => {
  expect(isPackageImport(id)).toBe(true)
})
