import common from './common.cjs';

test('the package works', () => common(name => import(name), expect));
