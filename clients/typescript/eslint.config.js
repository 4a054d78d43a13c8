import js from "@eslint/js";
import typescript from "typescript-eslint";

export default [
  { ignores: ["dist"] },
  js.configs.recommended,
  ...typescript.configs.recommendedTypeChecked.map((config) => ({ ...config, files: ["src/**"] })),
  { files: ["src/**"], languageOptions: { parserOptions: { projectService: true } } },
  { rules: { eqeqeq: "error", "no-var": "error", "prefer-const": "error" } },
];
