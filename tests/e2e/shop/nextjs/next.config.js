module.exports = {
  output: "standalone",
  // Otherwise the build can ask the registry for newer versions.
  experimental: { agentUpgrade: false },
};
