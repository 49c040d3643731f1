// Edits a bundle of the current code, so that it acts as a later release with another format.

import { expect } from 'vitest'
import { WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'

function raiseConstant(bundle: string, name: string): string {
  const definition = new RegExp(`(?<=\\b${name} = )\\d+`)
  expect(definition.test(bundle), `the bundle defines ${name}`).toBe(true)

  return bundle.replace(definition, (value) => String(Number(value) + 1))
}

export function withNextWireVersion(bundle: string): string {
  const [subprotocol, next] = [`"waypost.${WIRE_VERSION}"`, `"waypost.${WIRE_VERSION + 1}"`]
  return raiseConstant(bundle, 'WIRE_VERSION').replaceAll(subprotocol, next)
}

export const withNextDeviceFormat = (bundle: string) => raiseConstant(bundle, 'DEVICE_FORMAT')

export const withNextObjectFormat = (bundle: string) => raiseConstant(bundle, 'OBJECT_FORMAT')

/** Adds a migration to every schema. */
export function withNextTables(bundle: string): string {
  const edited = bundle.replaceAll(/steps: \[\w[^\]]*/g, '$&, "SELECT 1"')
  expect(edited.length, 'the bundle has migrations').toBeGreaterThan(bundle.length)

  return edited
}
