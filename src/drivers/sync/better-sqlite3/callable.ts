/** Makes a class callable without `new`, like the classes of better-sqlite3. */

export function callable<Class extends new (...values: never[]) => object>(original: Class): Class {
  const proxy: Class = new Proxy(original, {
    apply: (_target, _this, values) => Reflect.construct(original, values, proxy) as object,
  });
  Object.defineProperty(original.prototype, 'constructor', { value: proxy, writable: true, configurable: true });
  return proxy;
}
