// Makes a Durable Object class log whenever its code runs, so that an empty log proves that the
// object stayed asleep.

type ObjectClass = new (ctx: DurableObjectState, env: never) => object

export function loggedObject<Class extends ObjectClass>(Base: Class): Class {
  return new Proxy(Base, {
    construct(target, [ctx, env]: [DurableObjectState, unknown], newTarget) {
      console.log(`woke with ${ctx.getWebSockets().length} sockets`)

      const object = Reflect.construct(target, [ctx, env], newTarget) as Record<string, unknown>
      for (const name of ['fetch', 'webSocketMessage', 'webSocketClose', 'alarm']) {
        const handler = object[name]
        if (typeof handler !== 'function') {
          continue
        }

        object[name] = (...args: unknown[]) => {
          console.log(name)
          return handler.apply(object, args)
        }
      }

      return object
    },
  })
}
