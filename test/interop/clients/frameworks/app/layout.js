import { createElement } from 'react';

// oxlint-disable-next-line import/no-default-export -- Next.js requires it
export default function Layout({ children }) {
  return createElement('html', null, createElement('body', null, children));
}
