// Wraps the Worker's Durable Object bindings for one request, so that every method call on a stub
// goes through `meteredCall`. Handlers use the wrapped bindings exactly as they would use the real
// ones. The request's *meter* collects the spans of those calls, and their first failure.

import type { Env, Namespace } from '../feature.ts'
import { meteredCall } from './object-calls.ts'
import type { RequestMeter } from './request-meter.ts'

const METER = Symbol('meter')
type MeteredEnv = Env & { readonly [METER]: RequestMeter }
type Bindings = Readonly<Record<string, Namespace<object>>>
type ClassNames = Readonly<Record<string, string>>

/**
 * Returns a function that wraps the environment for one request. To keep that cheap, the result is
 * the first link of a prototype chain:
 *
 *   the request's meter  →  getters for the bindings, shared by all requests  →  the real `env`
 */
export function createBindingMeter(classNameByBinding: ClassNames) {
  const gettersByEnv = new WeakMap<Env, object>()

  return (env: Env, meter: RequestMeter): Env => {
    const getters = gettersByEnv.get(env) ?? defineGetters(env, classNameByBinding)
    gettersByEnv.set(env, getters)

    const meteredEnv = Object.create(getters)
    meteredEnv[METER] = meter
    return meteredEnv
  }
}

/** A getter wraps its binding only when it is read, because most requests use only one of them. */
function defineGetters(env: Env, classNameByBinding: ClassNames): object {
  const bindings = env as unknown as Bindings
  const getters = Object.create(env)

  for (const [binding, objectClass] of Object.entries(classNameByBinding)) {
    Object.defineProperty(getters, binding, {
      get(this: MeteredEnv) {
        return meterNamespace(bindings[binding] as Namespace<object>, objectClass, this[METER])
      },
    })
  }

  return getters
}

function meterNamespace(
  namespace: Namespace<object>,
  objectClass: string,
  meter: RequestMeter,
): Namespace<object> {
  return {
    getByName: (name, options) =>
      new Proxy(namespace.getByName(name, options), {
        get: (stub, method) => {
          // `await` looks for a `then` method, and must not mistake the stub for a promise.
          if (typeof method !== 'string' || method === 'then') {
            return undefined
          }

          return (...args: readonly unknown[]) =>
            meteredCall({ objectClass, name, method, meter }, stub, args)
        },
      }),
  }
}
